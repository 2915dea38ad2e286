package snapshot

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// positionDeleteEntry returns an entry for an unpartitioned position delete file.
func positionDeleteEntry(t *testing.T, path string, seq int64, change func(b *iceberg.DataFileBuilder)) *Entry {
	t.Helper()
	b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentPosDeletes, path, iceberg.ParquetFile, nil, nil, nil, 1, 1)
	require.NoError(t, err)
	change(b)
	return &Entry{File: b.Build(), Sequence: seq}
}

func TestDeletes_PositionDeleteScope(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)
	data := dataEntry(t, tbl, "file-1", 1, 5)
	noop := func(*iceberg.DataFileBuilder) {}
	references := func(path string) func(b *iceberg.DataFileBuilder) {
		return func(b *iceberg.DataFileBuilder) { b.ReferencedDataFile(path) }
	}
	bounded := func(e *Entry, low, high string) *Entry {
		e.lowPath, e.highPath, e.bounded = low, high, true
		return e
	}

	for name, c := range map[string]struct {
		e       *Entry
		applies bool
	}{
		"same commit":                      {positionDeleteEntry(t, "d", 5, noop), true},
		"older than the file":              {positionDeleteEntry(t, "d", 4, noop), false},
		"references the file":              {positionDeleteEntry(t, "d", 6, references("file-1")), true},
		"references the file but is older": {positionDeleteEntry(t, "d", 4, references("file-1")), false},
		"references another file":          {positionDeleteEntry(t, "d", 6, references("g")), false},
		"bounds equal the path":            {bounded(positionDeleteEntry(t, "d", 6, noop), "file-1", "file-1"), true},
		"bounds include the path":          {bounded(positionDeleteEntry(t, "d", 6, noop), "a", "z"), true},
		"bounds exclude the path":          {bounded(positionDeleteEntry(t, "d", 6, noop), "g", "z"), true},
		"swapped bounds":                   {bounded(positionDeleteEntry(t, "d", 6, noop), "z", "a"), true},
		"bounds equal another path":        {bounded(positionDeleteEntry(t, "d", 6, noop), "g", "g"), false},
		"equal truncated bounds":           {bounded(positionDeleteEntry(t, "d", 6, noop), "file", "file"), true},
	} {
		t.Run(name, func(t *testing.T) {
			set, err := New(tbl.Metadata(), []*Entry{data, c.e})
			require.NoError(t, err)

			a, err := set.Deletes.ForFile(data)
			require.NoError(t, err)
			assert.Equal(t, c.applies, len(a.Positional) == 1)
		})
	}
}

// A deletion vector supersedes position delete files. Two vectors for one data file are an error, and so
// is one that is older than its data file.
func TestDeletes_DeletionVectors(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)
	data := dataEntry(t, tbl, "f", 1, 5)
	vector := func(seq int64) *Entry {
		b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentPosDeletes, "v.puffin", iceberg.PuffinFile, nil, nil, nil, 1, 1)
		require.NoError(t, err)
		b.ReferencedDataFile("f").ContentOffset(10 * seq).ContentSizeInBytes(10)
		return &Entry{File: b.Build(), Sequence: seq}
	}
	old := positionDeleteEntry(t, "d", 6, func(*iceberg.DataFileBuilder) {})

	set, err := New(tbl.Metadata(), []*Entry{old, vector(7), data})
	require.NoError(t, err)
	a, err := set.Deletes.ForFile(data)
	require.NoError(t, err)
	assert.NotNil(t, a.Vector)
	assert.Empty(t, a.Positional)

	set, err = New(tbl.Metadata(), []*Entry{vector(6), vector(7), data})
	require.NoError(t, err)
	_, err = set.Deletes.ForFile(data)
	require.ErrorContains(t, err, "two deletion vectors")

	set, err = New(tbl.Metadata(), []*Entry{vector(4), data})
	require.NoError(t, err)
	_, err = set.Deletes.ForFile(data)
	require.ErrorContains(t, err, "lower sequence number")
}
