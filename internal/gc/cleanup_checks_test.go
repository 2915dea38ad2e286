package gc_test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// createCompacted creates a table with one compaction, and returns the path of its output.
func createCompacted(f *steptest.Fixture) string {
	f.CreateWithFiles(6)
	_, err := f.Apply(maintenance.CompactOptions{})
	require.NoError(f.T, err)
	return strings.TrimPrefix(steptest.CurrentFiles(f.T, f.Load())[0].FilePath(), "file://")
}

func TestExpire_KeepsInputsOfLostOutput(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		after   func(f *steptest.Fixture)
		problem string
	}{
		"missing":   {problem: "missing"},
		"truncated": {problem: "truncated"},
		"the compaction expires too, and its manifest was merged": {problem: "missing", after: func(f *steptest.Fixture) {
			tabletest.AppendFiles(f.T, f.Load(), 3, 2)
			rep, err := f.Apply(maintenance.ManifestsOptions{})
			require.NoError(f.T, err)
			require.Equal(f.T, outcome.Done, rep.Status)
		}},
		"an earlier expiration left its files": {problem: "missing", after: func(f *steptest.Fixture) {
			tabletest.AppendFiles(f.T, f.Load(), 1, 2)
			_, err := f.Apply(withDeleteLimit(1))
			require.NoError(f.T, err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			output := createCompacted(f)
			if c.after != nil {
				c.after(f)
			}
			content, err := os.ReadFile(output)
			require.NoError(t, err)
			require.NoError(t, os.Truncate(output, 10))
			if c.problem == "missing" {
				require.NoError(t, os.Remove(output))
			}
			before := f.AllFiles()

			for _, dryRun := range []bool{true, false} {
				rep, err := f.Apply(steptest.DryRun(maintenance.ExpireOptions{RetainLast: 1}, dryRun))
				require.ErrorIs(t, err, outcome.ErrIntegrity)
				require.ErrorContains(t, err, output+" is "+c.problem)
				require.Empty(t, rep.Expire.Snapshots)
			}
			require.Equal(t, before, f.AllFiles())

			require.NoError(t, os.WriteFile(output, content, 0o600))
			_, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
			require.NoError(t, err)
			require.Equal(t, f.ReachableFiles(), f.Files())
		})
	}
}
