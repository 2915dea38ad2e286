package planner

import (
	"fmt"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
)

// Every data file has the target size and 1,000 rows.
func TestPlan_BoundsDeleteFiles(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)

	for name, c := range map[string]struct {
		files, deletes int
		records        int64 // in each delete file
		position       bool
		options        Options
		rewritten      int
	}{
		"most rows deleted":           {files: 1, deletes: 48, records: 19, rewritten: 1},
		"same deletes, large table":   {files: 100, deletes: 48, records: 19},
		"one large delete file":       {files: 10, deletes: 1, records: 3500, rewritten: 10},
		"a handful of deletes":        {files: 1, deletes: 5, records: 1},
		"many files for the data":     {files: 1, deletes: 128, records: 1, rewritten: 1},
		"below the upper limit":       {files: 100, deletes: 999, records: 1},
		"at the upper limit":          {files: 100, deletes: 1000, records: 1, rewritten: 100},
		"explicit threshold":          {files: 100, deletes: 1000, records: 1, options: Options{DeleteFileThreshold: 5000}},
		"position deletes are merged": {files: 1, deletes: 128, records: 1, position: true},
		"converted":                   {files: 1, deletes: 128, records: 7, options: Options{ConvertDeletes: true}},
	} {
		t.Run(name, func(t *testing.T) {
			entries := dataEntries(t, tbl, slices.Repeat([]int64{512 * mib}, c.files)...)
			for i := range c.deletes {
				path, sequence := fmt.Sprintf("deletes-%d", i), int64(c.files+i)
				if c.position {
					entries = append(entries, positionDeleteEntry(t, path, sequence, func(*iceberg.DataFileBuilder) {}))
				} else {
					entries = append(entries, equalityEntry(t, path, c.records, sequence))
				}
			}

			rewritten := 0
			for _, g := range planEntries(t, tbl, entries, c.options).Groups {
				rewritten += len(g.Files)
			}
			assert.Equal(t, c.rewritten, rewritten)
		})
	}
}

func TestPlan_OldEqualityDeletesIgnoreNewerFiles(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)
	entries := []*snapshot.Entry{
		dataEntry(t, tbl, "old", 512*mib, 1), equalityEntry(t, "many", 900, 2),
		dataEntry(t, tbl, "new", 512*mib, 2), equalityEntry(t, "few", 3, 3),
	}

	p := planEntries(t, tbl, entries, Options{})
	require.Len(t, p.Groups, 1)
	require.Len(t, p.Groups[0].Files, 1)
	assert.Equal(t, "old", p.Groups[0].Files[0].Data.FilePath())
	assert.Empty(t, planEntries(t, tbl, entries[2:], Options{}).Groups)
}

func equalityEntry(t *testing.T, path string, records, sequence int64) *snapshot.Entry {
	t.Helper()
	b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentEqDeletes, path, iceberg.ParquetFile, nil, nil, nil, records, 1)
	require.NoError(t, err)
	return &snapshot.Entry{File: b.EqualityFieldIDs([]int{1}).Build(), Sequence: sequence}
}

// positionDeleteEntry returns an entry for an unpartitioned position delete file.
func positionDeleteEntry(t *testing.T, path string, seq int64, change func(b *iceberg.DataFileBuilder)) *snapshot.Entry {
	t.Helper()
	b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentPosDeletes, path, iceberg.ParquetFile, nil, nil, nil, 1, 1)
	require.NoError(t, err)
	change(b)
	return &snapshot.Entry{File: b.Build(), Sequence: seq}
}
