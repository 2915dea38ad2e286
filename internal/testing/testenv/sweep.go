package testenv

import (
	"cmp"
	"hash/crc32"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
)

// FullSweeps reports whether tests run every combination of their parameters instead of a sample.
// The build tag "long" enables it.
var FullSweeps = hasBuildTag("long")

var integration = hasBuildTag("interop")

// hasBuildTag looks up a tag at run time. With a constant, each tier would compile all tests again.
func hasBuildTag(tag string) bool {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		panic("testenv: the binary has no build information")
	}
	return slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool {
		return s.Key == "-tags" && slices.Contains(strings.Split(s.Value, ","), tag)
	})
}

// Sample returns the cases that Stride selects.
func Sample[T any](t testing.TB, oneIn int, cases []T) (chosen []T) {
	t.Helper()
	for i, stride := Stride(t, oneIn); i < len(cases); i += stride {
		chosen = append(chosen, cases[i])
	}
	return chosen
}

// Stride returns the distance between the cases of a sweep, which is 1 with FullSweeps, and the index of the first
// case. That index depends on the test's name and on the Git commit, so successive commits cover all cases.
// To repeat a run, set SWEEP_SEED to the logged value.
func Stride(t testing.TB, sampled int) (first, stride int) {
	t.Helper()
	if FullSweeps {
		return 0, 1
	}
	first = int(crc32.ChecksumIEEE([]byte(sweepSeed()+t.Name())) % uint32(sampled))
	t.Logf("SWEEP_SEED=%s: one case in %d, from offset %d", sweepSeed(), sampled, first)
	return first, sampled
}

var sweepSeed = sync.OnceValue(func() string {
	commit, _ := exec.Command("git", "rev-parse", "--short=12", "HEAD").Output() // A source archive has no commit.
	return cmp.Or(os.Getenv("SWEEP_SEED"), strings.TrimSpace(string(commit)), "0")
})

// Pairwise returns a small subset of cases that has every pair of parameter values which any case has. With
// SWEEP_PRODUCT=1, as before a release, it returns all cases.
func Pairwise[T any](cases []T, parameters func(T) []string) (chosen []T) {
	if os.Getenv("SWEEP_PRODUCT") == "1" {
		return cases
	}

	type pair struct {
		i, j int
		a, b string
	}
	covered := map[pair]bool{}
	uncovered := func(c T) (pairs []pair) {
		values := parameters(c)
		for i := range values {
			for j := range i {
				if p := (pair{i, j, values[i], values[j]}); !covered[p] {
					pairs = append(pairs, p)
				}
			}
		}
		return pairs
	}

	for {
		best := slices.MaxFunc(cases, func(a, b T) int { return len(uncovered(a)) - len(uncovered(b)) })
		pairs := uncovered(best)
		if len(pairs) == 0 {
			return chosen
		}
		for _, p := range pairs {
			covered[p] = true
		}
		chosen = append(chosen, best)
	}
}
