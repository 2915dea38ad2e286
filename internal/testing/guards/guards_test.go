// Package guards is a mutation test of compactor's safety checks. It disables each check in turn and
// expects a test to fail.
package guards

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const root = "../../.."

// guard is a safety check that protects table data, with a source edit that disables it.
type guard struct {
	name        string
	file        string
	snippet     string // Must occur exactly once in file.
	replacement string
	test        string // Pattern for -run.
	pkg         string // The test's package. The default is the package of file.
}

var guards = slices.Concat(
	commitGuards, catalogGuards, rewriteGuards, upsertGuards, repairGuards, ownershipGuards,
	undoGuards,
	ttlGuards, expireGuards, orphansGuards, settingsGuards, protectionGuards, importGuards, libraryGuards,
	sweepGuards,
)

func readSource(t *testing.T, file string) string {
	t.Helper()
	source, err := os.ReadFile(filepath.Join(root, file))
	require.NoError(t, err)
	return string(source)
}

// disabledSource returns the contents of the guard's file with the guard disabled.
func (g guard) disabledSource(t *testing.T) string {
	t.Helper()
	source := readSource(t, g.file)
	require.Equal(t, 1, strings.Count(source, g.snippet), "the snippet must occur exactly once in %s: %s", g.file, g.snippet)
	return strings.Replace(source, g.snippet, g.replacement, 1)
}

// TestGuards_AreCurrent checks that every guard still applies to the source. It compiles nothing, so
// it runs in every suite.
func TestGuards_AreCurrent(t *testing.T) {
	for _, g := range guards {
		t.Run(g.name, func(t *testing.T) {
			g.disabledSource(t)
		})
	}
}
