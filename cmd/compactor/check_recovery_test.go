package main

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/parquet"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/oracle"
	"compactor/internal/testing/rewritetest"
)

func TestCheck_PrintedFixesEndInAWorkingTable(t *testing.T) {
	t.Parallel()
	java := oracle.Start(t)
	for name, breakAndFix := range map[string]func(*recovery){
		"renamed directory":                renameDirectory,
		"wrong footer":                     func(r *recovery) { falsifyFooter(r, false) },
		"wrong footer and manifest bounds": func(r *recovery) { falsifyFooter(r, true) },
		"position deletes in another partition": func(r *recovery) {
			victim := r.victim()
			deletes := victim.Files(func(df iceberg.DataFile) bool { return df.ContentType() == iceberg.EntryContentPosDeletes })[0]
			victim.EditListRecord(deletes.Manifest, func(m checktest.Record) { m["partitions"] = nil })
			victim.EditEntry(deletes, func(e checktest.Record) { e["partition"] = checktest.Record{"p": "b"} })
			r.runPrintedCommands(r.firstFinding(check.MisplacedDelete).Fix)
		},
	} {
		for _, version := range []int{2, 3} {
			t.Run(fmt.Sprintf("v%d %s", version, name), func(t *testing.T) {
				r := newRecovery(t, java, version)
				breakAndFix(r)
				r.requireWorking(r.rows)
			})
		}
	}
}

func (r *recovery) firstFinding(kind check.Kind) check.Finding {
	var doc struct{ Tables []check.Report }
	require.NoError(r.t, json.Unmarshal([]byte(r.requireExit(6, "check --read-data -o json db.t")), &doc))
	require.Equal(r.t, kind, doc.Tables[0].Findings[0].Kind, doc.Tables[0].Findings)
	return doc.Tables[0].Findings[0]
}

// runPrintedCommands runs the commands in a fix. The table must stay broken until the last one.
func (r *recovery) runPrintedCommands(fix string) {
	for _, command := range regexp.MustCompile(`compactor ([^)]*)`).FindAllStringSubmatch(strings.ReplaceAll(fix, "'", ""), -1) {
		r.requireExit(6, "check --read-data db.t")
		out := r.compactor(strings.Fields(command[1])...)
		require.Contains(r.t, []int{0, 6}, out.code, out.stdout+out.stderr)
	}
}

func renameDirectory(r *recovery) {
	before, old, renamed := r.current(), r.dir+"/t", r.dir+"/renamed"
	require.NoError(r.t, os.Rename(old, renamed))
	r.requireExit(6, "check db.t")
	moved := table.New(before.Identifier(), before.Metadata(), strings.Replace(before.MetadataLocation(), old, renamed, 1), nil, nil)
	require.NoError(r.t, r.catalog.Repoint(r.t.Context(), before.MetadataLocation(), moved))

	f := r.firstFinding(check.MovedLocation)
	require.Equal(r.t, fmt.Sprintf("the table's paths start with file://%s, but its files are now in file://%s", old, renamed), f.Message)
	dirs := regexp.MustCompile(`copy everything in file://(\S+) back to file://([^,]+),`).FindStringSubmatch(strings.ReplaceAll(f.Fix, "'", ""))
	require.NoError(r.t, os.CopyFS(dirs[2], os.DirFS(dirs[1])))
	r.runPrintedCommands(f.Fix)
	require.NoError(r.t, os.RemoveAll(renamed))
}

// falsifyFooter hides the row with ID 13 from filters.
func falsifyFooter(r *recovery, inManifest bool) {
	victim, wrong := r.victim(), binary.LittleEndian.AppendUint64(nil, 12)
	file := victim.Files(func(df iceberg.DataFile) bool { return checktest.IsData(df) && df.LowerBoundValues()[1][0] == 10 })[0]
	raw, err := rewritetest.EditMetadata(victim.Read(file.FilePath()), func(*parquet.PageHeader) {}, func(m *parquet.FileMetaData) {
		m.RowGroups[1].Columns[0].Meta.Statistics.Max = wrong
		if inManifest {
			m.ColumnOrders = nil // Java does not need them.
		}
	})
	require.NoError(r.t, err)
	victim.Write(file.FilePath(), raw)
	victim.EditEntry(file, func(e checktest.Record) {
		e["file_size_in_bytes"], e["split_offsets"] = int64(len(raw)), nil
		if inManifest {
			e["upper_bounds"] = []any{checktest.Record{"key": int32(1), "value": wrong}}
		}
	})

	hiddenRow := func() []string {
		rows, err := r.java.Read(r.t, r.current().MetadataLocation(), "id=13")
		require.NoError(r.t, err)
		return rows
	}
	require.Empty(r.t, hiddenRow())
	r.runPrintedCommands(r.firstFinding(check.WrongIndex).Fix)
	require.Equal(r.t, []string{"13,a,s13"}, hiddenRow())
}
