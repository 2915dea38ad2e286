package upstream_test

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// Workaround: package cmd/compactor/internal/nosubstrait.
func TestStartUpParsesSubstraitFunctions(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.list=^$")
	cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	trace, err := cmd.CombinedOutput()
	require.NoError(t, err)

	found := regexp.MustCompile(`init github.com/apache/iceberg-go/\S*substrait .* (\d+) allocs`).FindSubmatch(trace)
	require.NotNil(t, found)
	allocations, err := strconv.Atoi(string(found[1]))
	require.NoError(t, err)
	require.Greater(t, allocations, 100_000)
}
