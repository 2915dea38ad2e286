package main

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// Allocations measure the work of the start without a clock. Substrait's functions would add half a million.
func TestStartUp_DoesLittleWork(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "version")
	cmd.Env = append(os.Environ(), runMainEnv+"=1", "GODEBUG=inittrace=1")
	trace, err := cmd.CombinedOutput()
	require.NoError(t, err)

	total := 0
	for _, found := range regexp.MustCompile(`(\d+) allocs`).FindAllSubmatch(trace, -1) {
		allocations, err := strconv.Atoi(string(found[1]))
		require.NoError(t, err)
		total += allocations
	}
	require.Positive(t, total)
	require.Less(t, total, 200_000)
}
