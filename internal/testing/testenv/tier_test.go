package testenv

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestTiers_SecondTierRunsOnlyTheRemainingTests(t *testing.T) {
	Integration(t)
	const header = `package p; import ("os"; "testing")
		func fast(t *testing.T) { t.Log("ran " + t.Name()) }
		func slow(t *testing.T) { if os.Getenv("TIER") != "second" { t.Skip() }; fast(t) }
	`
	module := t.TempDir()
	require.NoError(t, os.CopyFS(module, fstest.MapFS{
		"record": {},
		"go.mod": {Data: []byte("module tiers")},
		"a/a_test.go": {Data: []byte(header + `
			func TestFast(t *testing.T) { t.Run("sub", fast) }
			func TestFastPrefix(t *testing.T) { slow(t) }
			func TestMixed(t *testing.T) { t.Run("fast", fast); t.Run("slow", slow) }
			func TestSameName(t *testing.T) { fast(t) }`)},
		"b/b_test.go": {Data: []byte(header + `func TestSameName(t *testing.T) { slow(t) }`)},
		"c/c_test.go": {Data: []byte("//go:build second\n\n" + header + `func TestTagged(t *testing.T) { fast(t) }`)},
		"d/d_test.go": {Data: []byte("//go:build failing\n\n" + header + `func TestFails(t *testing.T) { t.Fail() }`)},
	}))
	script, err := filepath.Abs("../../../scripts/test-once.sh")
	require.NoError(t, err)
	run := func(tier string) (string, error) {
		cmd := exec.Command(script, "record", "-tags", tier, "./...")
		cmd.Dir = module
		cmd.Env = append(cmd.Environ(), "TIER="+tier)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}

	out, err := run("first")
	require.NoError(t, err, out)
	out, err = run("second")
	require.NoError(t, err, out)

	require.ElementsMatch(t,
		[]string{"ran TestFastPrefix", "ran TestMixed/fast", "ran TestMixed/slow", "ran TestSameName", "ran TestTagged"},
		regexp.MustCompile(`ran Test[\w/]+`).FindAllString(out, -1))
	require.Equal(t, 9, strings.Count(out, `"Action":"run"`), "the summary counts every test and subtest once")

	for range 2 {
		out, err = run("failing")
		require.Error(t, err, out)
	}
}
