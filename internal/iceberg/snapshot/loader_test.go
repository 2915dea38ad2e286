package snapshot

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/localtable"
)

// newSeriesTable returns a table with one commit for each file of ten rows.
func newSeriesTable(t *testing.T, files int) *localtable.Table {
	t.Helper()
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range files {
		e.AppendSeries(10*i, 10)
	}
	return e
}

func TestLoad_ReadsEachManifestOnce(t *testing.T) {
	e, loader := newSeriesTable(t, 2), NewLoader()
	first, err := loader.Load(t.Context(), e.Load(), LoadOptions{})
	require.NoError(t, err)

	tbl := e.DeleteByColumn(1, `{"id":1}`, `{"id":2}`)
	second, err := loader.Load(t.Context(), tbl, LoadOptions{SmallBytes: 1 << 20})
	require.NoError(t, err)

	assert.Equal(t, tbl.CurrentSnapshot().SnapshotID, second.ID)
	assert.Same(t, first.Data[0], second.ByPath[first.Data[0].Path()])
	bytes := first.Data[0].File.FileSizeBytes() + first.Data[1].File.FileSizeBytes()
	want := Totals{Files: 2, SmallFiles: 2, Bytes: bytes, Rows: 20, EqualityFiles: 1, EqualityRecords: 2}
	assert.Equal(t, want, second.Live)

	e.AppendSeries(20, 10)
	appended, reads := localtable.CountManifestReads(e.Load())
	_, err = loader.Load(t.Context(), appended, LoadOptions{})
	require.NoError(t, err)
	assert.Equal(t, 1, reads())

	_, err = loader.Load(t.Context(), tbl, LoadOptions{MaxEntries: 2})
	require.ErrorIs(t, err, ErrTooLarge)
}

func TestLoad_FindsUnusedDeletes(t *testing.T) {
	e := newSeriesTable(t, 0)
	e.DeleteByColumn(1, `{"id":1}`)
	_, older := e.Files()
	e.AppendSeries(0, 10)

	s, err := NewLoader().Load(t.Context(), e.DeleteByColumn(1, `{"id":2}`), LoadOptions{})
	require.NoError(t, err)
	require.Len(t, s.Unused, 1)
	assert.Equal(t, older[0].FilePath(), s.Unused[0].FilePath())
}

// Every data file belongs to one batch, which sees its deletes but cannot remove those of other batches.
func TestSurvey_SlicesPartition(t *testing.T) {
	e := newSeriesTable(t, 5)
	tbl := e.DeleteByColumn(1, `{"id":1}`)
	survey, err := NewSurvey(t.Context(), tbl, SurveyOptions{BatchFiles: 2, TempDir: t.TempDir()})
	require.NoError(t, err)
	defer func() { require.NoError(t, survey.Close()) }()
	assert.True(t, survey.Divided())
	assert.Equal(t, 6, survey.FilesLeft())

	var sequences []int64
	for survey.More() {
		loader, err := survey.Next()
		require.NoError(t, err)
		s, err := loader.Load(t.Context(), tbl, LoadOptions{})
		require.NoError(t, err)
		assert.Equal(t, 5, s.Live.Files)

		for _, data := range s.Data {
			applied, err := s.Deletes.ForFile(data)
			require.NoError(t, err)
			assert.Len(t, applied.Equality, 1)
			assert.Empty(t, s.RemovableDeletes(applied.Equality))
			sequences = append(sequences, data.Sequence)
		}
	}
	assert.ElementsMatch(t, []int64{1, 2, 3, 4, 5}, sequences)
}
