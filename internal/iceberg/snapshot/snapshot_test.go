package snapshot

import (
	"fmt"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

const smallBytes = 250

func filePaths(files []iceberg.DataFile) []string {
	paths := []string{}
	for _, f := range files {
		paths = append(paths, f.FilePath())
	}
	return paths
}

// loadParts returns the batches of tbl, or the whole table if batchFiles is 0.
func loadParts(t *testing.T, tbl *table.Table, batchFiles int) (parts []*Snapshot) {
	t.Helper()
	load := func(l *Loader) {
		s, err := l.Load(t.Context(), tbl, LoadOptions{SmallBytes: smallBytes})
		require.NoError(t, err)
		parts = append(parts, s)
	}
	if batchFiles == 0 {
		load(NewLoader())
		return parts
	}

	survey, err := NewSurvey(t.Context(), tbl, SurveyOptions{BatchFiles: batchFiles, TempDir: t.TempDir(), SmallBytes: smallBytes})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, survey.Close()) })
	for survey.More() {
		loader, err := survey.Next()
		require.NoError(t, err)
		load(loader)
	}
	return parts
}

func TestLoad_FollowsSpecificationInBatchesOfAnySize(t *testing.T) {
	for seed := range uint64(40) {
		dir := t.TempDir()
		m := newModel(seed, dir)
		tbl := m.write(t, dir)
		totals := loadParts(t, tbl, 0)[0].Live

		for _, batchFiles := range []int{0, 2, 6, 100} {
			t.Run(fmt.Sprintf("seed %d, batches of %d", seed, batchFiles), func(t *testing.T) {
				owned, unused := []string{}, []string{}
				for _, s := range loadParts(t, tbl, batchFiles) {
					require.Equal(t, totals, s.Live)
					requireRemovalsAreSafe(t, m, tbl, s)
					unused = append(unused, filePaths(s.Unused)...)
					for _, f := range m.data {
						if e := s.ByPath[f.path]; e != nil && !e.Borrowed {
							owned = append(owned, f.path)
							requireDeletesOf(t, m, s, f)
						}
					}
				}
				require.ElementsMatch(t, pathsWhere(m.data, func(modelFile) bool { return true }), owned)

				for _, d := range m.deletes {
					// Some readers apply any position delete that names a live file.
					isNamed := slices.ContainsFunc(m.data, func(f modelFile) bool { return slices.Contains(d.targets, f.path) })
					if slices.ContainsFunc(m.data, func(f modelFile) bool { return m.affects(d, f) || crosses(d, f) }) {
						require.NotContains(t, unused, d.path)
					} else if !isNamed && !slices.ContainsFunc(m.data, func(f modelFile) bool { return m.applies(d, f) }) {
						require.Contains(t, unused, d.path)
					}
				}
			})
		}
	}
}

// crosses reports whether d names f from another partition. Readers disagree on whether it applies.
func crosses(d, f modelFile) bool {
	return slices.Contains(d.targets, f.path) && d.partition != f.partition && d.sequence >= f.sequence
}

// requireDeletesOf allows a position delete file to be omitted if it has no rows of f.
func requireDeletesOf(t *testing.T, m model, s *Snapshot, f modelFile) {
	t.Helper()
	applied, err := s.Deletes.ForFile(s.ByPath[f.path])
	require.NoError(t, err)
	got := filePaths(Files(applied.Entries()))
	require.Subset(t, got, pathsWhere(m.deletes, func(d modelFile) bool { return m.affects(d, f) }), f.path)
	require.Subset(t, pathsWhere(m.deletes, func(d modelFile) bool { return m.applies(d, f) }), got, f.path)
	require.Equal(t, slices.ContainsFunc(m.deletes, func(d modelFile) bool { return crosses(d, f) }), s.CrossPartitionDelete(f.path) != "", f.path)
}

func requireRemovalsAreSafe(t *testing.T, m model, tbl *table.Table, s *Snapshot) {
	t.Helper()
	unneededWithout := func(done []*Entry, d modelFile) bool {
		return !slices.ContainsFunc(m.data, func(f modelFile) bool { return m.affects(d, f) && !slices.Contains(done, s.ByPath[f.path]) })
	}

	// Rewriting all data files of a batch must leave the deletes that other batches need.
	require.Subset(t, pathsWhere(m.deletes, func(d modelFile) bool { return unneededWithout(s.Data, d) }), filePaths(s.RemovableDeletes(s.Deletes.All)))

	// Converting some data files must leave the equality deletes of the others.
	converted := s.Data[len(s.Data)/2:]
	var pending []File
	for _, e := range converted {
		pending = append(pending, File{Data: e.File})
	}
	covered, err := new(Coverage).CoveredDeletes(tbl, s, pending)
	require.NoError(t, err)
	unneeded := pathsWhere(m.deletes, func(d modelFile) bool { return d.kind == modelEquality && unneededWithout(converted, d) })
	require.Subset(t, unneeded, filePaths(covered))
	if !s.IsBatch() {
		require.Subset(t, filePaths(slices.Concat(covered, s.Unused)), unneeded)
	}
}

// A commit removes a file by its path, so one needed entry keeps all entries.
func TestLoad_KeepsDeletesOfDuplicates(t *testing.T) {
	tbl := model{
		data: []modelFile{{path: "data", sequence: 4}, {path: "data", sequence: 2}},
		deletes: []modelFile{
			{kind: modelEquality, path: "twice", sequence: 1}, {kind: modelEquality, path: "twice", sequence: 3},
			{kind: modelVector, path: "shared.puffin", sequence: 4, targets: []string{"data"}},
			{kind: modelVector, path: "shared.puffin", sequence: 4, targets: []string{"removed"}},
		},
	}.write(t, t.TempDir())

	for _, batchFiles := range []int{0, 100} {
		s := loadParts(t, tbl, batchFiles)[0]
		require.True(t, s.IsDuplicate("data"))
		require.EqualValues(t, 2, s.ByPath["data"].Sequence)
		require.Len(t, s.Unused, 1)
		require.Equal(t, new("removed"), s.Unused[0].ReferencedDataFile())
	}
}
