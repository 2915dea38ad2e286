package maintenance

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

// createCompacted creates a table with one compaction, and returns the path of its output.
func (f *fixture) createCompacted() string {
	f.createWithFiles(6)
	_, err := f.compact(CompactOptions{})
	require.NoError(f.t, err)
	return strings.TrimPrefix(currentFiles(f.t, f.load())[0].FilePath(), "file://")
}

func TestExpire_KeepsInputsOfLostOutput(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		after   func(f *fixture)
		problem string
	}{
		"missing":   {problem: "missing"},
		"truncated": {problem: "truncated"},
		"the compaction expires too, and its manifest was merged": {problem: "missing", after: func(f *fixture) {
			tabletest.AppendFiles(f.t, f.load(), 3, 2)
			rep, err := f.maintainer.RewriteManifests(f.t.Context(), f.load(), ManifestsOptions{})
			require.NoError(f.t, err)
			require.Equal(f.t, outcome.Done, rep.Status)
		}},
		"an earlier expiration left its files": {problem: "missing", after: func(f *fixture) {
			tabletest.AppendFiles(f.t, f.load(), 1, 2)
			_, err := f.expire(ExpireOptions{RetainLast: 1, KeepFiles: true})
			require.NoError(f.t, err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, fixtureOptions{})
			output := f.createCompacted()
			if c.after != nil {
				c.after(f)
			}
			content, err := os.ReadFile(output)
			require.NoError(t, err)
			require.NoError(t, os.Truncate(output, 10))
			if c.problem == "missing" {
				require.NoError(t, os.Remove(output))
			}
			before := f.allFiles()

			for _, dryRun := range []bool{true, false} {
				rep, err := f.expire(ExpireOptions{RetainLast: 1, DryRun: dryRun})
				require.ErrorIs(t, err, outcome.ErrIntegrity)
				require.ErrorContains(t, err, output+" is "+c.problem)
				require.Empty(t, rep.Expire.Snapshots)
			}
			require.Equal(t, before, f.allFiles())

			require.NoError(t, os.WriteFile(output, content, 0o600))
			_, err = f.expire(ExpireOptions{RetainLast: 1})
			require.NoError(t, err)
			require.Equal(t, f.reachableFiles(), f.files())
		})
	}
}
