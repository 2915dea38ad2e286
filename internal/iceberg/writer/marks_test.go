package writer_test

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/writer"
)

const (
	// In github.com/risingwavelabs/risingwave, iceberg_pk_index_sink/coordinator.rs sets this key in overwrites and in
	// compactions, and sink/iceberg/commit.rs sets it in appends.
	epochKey = "risingwave.commit.epoch"
	// In github.com/apache/paimon, IcebergCommitCallback sets this key, and uses a snapshot's ID as its sequence number.
	paimonKey = "paimon-commit-identity"
)

func markedBy(t *testing.T, tbl *table.Table) string {
	t.Helper()
	mark, err := writer.FindMark(tbl, func(string, int64) ([]byte, error) { return nil, nil })
	require.NoError(t, err)
	if mark == nil {
		return ""
	}
	return mark.Program
}

func TestFindMark_LatestWriteDecides(t *testing.T) {
	other := commit(table.OpAppend, "engine-name", "spark")
	for program, write := range map[string]*table.Summary{
		"RisingWave": commit(table.OpOverwrite, epochKey, "7"),
		"Paimon":     commit(table.OpAppend, paimonKey, "u"),
	} {
		for name, c := range map[string]struct {
			later    []*table.Summary
			isMarked bool
		}{
			"nothing":                   {nil, true},
			"another tool's compaction": {[]*table.Summary{commit(table.OpReplace, "engine-name", "spark")}, true},
			"our compaction":            {[]*table.Summary{own(table.OpReplace)}, true},
			"our change of rows":        {[]*table.Summary{own(table.OpReplace), own(table.OpOverwrite), own(table.OpDelete)}, true},
			"another writer":            {[]*table.Summary{other}, false},
			"another writer, then ours": {[]*table.Summary{own(table.OpReplace), other, own(table.OpReplace)}, false},
		} {
			t.Run(program+"/"+name, func(t *testing.T) {
				want := ""
				if c.isMarked {
					want = program
				}
				tbl := layout{firstFieldID: 1, branches: onMain(append([]*table.Summary{other, write}, c.later...)...)}.build(t)
				require.Equal(t, want, markedBy(t, tbl))

				// Twice, compactor commits, and all other snapshots expire.
				for range 2 {
					next := own(table.OpReplace)
					writer.PassOnMark(next.Properties, tbl)
					tbl = layout{firstFieldID: 1, branches: onMain(next)}.build(t)
					require.Equal(t, want, markedBy(t, tbl))
				}
				require.Empty(t, markedBy(t, layout{firstFieldID: 1, branches: onMain(tbl.CurrentSnapshot().Summary, other)}.build(t)))
			})
		}
	}
}

func TestFindMark_RisingWave(t *testing.T) {
	appendAt := func(epoch string) *table.Summary { return commit(table.OpAppend, epochKey, epoch) }
	overwrite := commit(table.OpOverwrite, epochKey, "10")
	for name, c := range map[string]struct {
		main, ingestion []*table.Summary
		want            string
	}{
		"an index, after its compaction": {main: []*table.Summary{overwrite, commit(table.OpReplace, epochKey, "11")}, want: "RisingWave"},
		"an index, after copy-on-write":  {[]*table.Summary{overwrite}, []*table.Summary{appendAt("9")}, "RisingWave"},
		"an index, and a branch of it":   {[]*table.Summary{overwrite}, []*table.Summary{overwrite}, "RisingWave"},
		"upserts":                        {main: []*table.Summary{appendAt("9"), commit(table.OpReplace, epochKey, "9")}},
		"upserts, after an index":        {main: []*table.Summary{overwrite, appendAt("11")}},
		"upserts, and our overwrite":     {main: []*table.Summary{appendAt("9"), own(table.OpOverwrite, epochKey, "9")}},
		"copy-on-write":                  {main: []*table.Summary{overwrite}, ingestion: []*table.Summary{appendAt("10"), appendAt("11")}},
	} {
		t.Run(name, func(t *testing.T) {
			tbl := layout{firstFieldID: 1, branches: map[string][]*table.Summary{table.MainBranch: c.main, "ingestion": c.ingestion}}.build(t)
			require.Equal(t, c.want, markedBy(t, tbl))
		})
	}
}

func TestFindMark_PaimonWithoutKey(t *testing.T) {
	writes := onMain(commit(table.OpAppend), commit(table.OpOverwrite, "total-records", "3"))
	require.Equal(t, "Paimon", markedBy(t, layout{firstFieldID: 0, sequentialIDs: true, branches: writes}.build(t)))
	require.Empty(t, markedBy(t, layout{firstFieldID: 0, branches: writes}.build(t)))
	require.Empty(t, markedBy(t, layout{firstFieldID: 1, sequentialIDs: true, branches: writes}.build(t)))
}
