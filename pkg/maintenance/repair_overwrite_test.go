package maintenance

import (
	"bytes"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/outcome"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/tabletest"
)

func TestExpire_StopsIfHeadLostManifests(t *testing.T) {
	for proof, keep := range map[string]int{"was overwritten": -1, "is empty": 0, "only appended": 1} {
		f := newFixture(t, fixtureOptions{})
		older := f.createWithFiles(1).CurrentSnapshot().ManifestList
		head := tabletest.Append(t, f.load(), tabletest.SequentialRows(50, 1)).CurrentSnapshot().ManifestList
		if victim := f.victim(); keep < 0 {
			victim.Write(head, victim.Read(older))
		} else {
			victim.EditList(func(records []checktest.Record) []checktest.Record { return records[:keep] })
		}

		for _, kind := range []check.Kind{check.Corrupt, check.WrongTotals} {
			rep, err := f.repair(dropAll)
			require.ErrorIs(t, err, outcome.ErrBroken, proof)
			require.Equal(t, kind, rep.Repair.Remaining[0].Kind)
			require.Contains(t, rep.Repair.Remaining[0].Action, "in PyIceberg")

			before := f.files()
			_, err = f.expire(ExpireOptions{})
			require.ErrorIs(t, err, outcome.ErrIntegrity)
			require.ErrorContains(t, err, proof)
			require.Equal(t, before, f.files())
			tabletest.Append(t, f.load(), tabletest.SequentialRows(60, 1))
		}

		// Without the history, the totals may just be wrong.
		_, err := f.expire(ExpireOptions{KeepFiles: true})
		require.NoError(t, err)
		rep, err := f.repair(dropAll)
		require.NoError(t, err)
		require.Equal(t, check.Warning, rep.Repair.Remaining[0].Severity)
	}
}

func TestRepair_LeavesFileWithOtherColumns(t *testing.T) {
	withID := arrow.MetadataFrom(map[string]string{"PARQUET:field_id": "99"})
	for message, metadata := range map[string]arrow.Metadata{"no field IDs": {}, "lacks column id": withID} {
		schema := arrow.NewSchema([]arrow.Field{{Name: "z", Type: arrow.PrimitiveTypes.Int64, Metadata: metadata}}, nil)
		rows, err := array.TableFromJSON(memory.DefaultAllocator, schema, []string{`[{"z":1}]`})
		require.NoError(t, err)
		var content bytes.Buffer
		require.NoError(t, pqarrow.WriteTable(rows, &content, 1, nil, pqarrow.DefaultWriterProps()))
		rows.Release()

		f := newFixture(t, fixtureOptions{})
		tabletest.Append(t, f.createTable(f.ident), tabletest.SequentialRows(0, 1))
		f.deleteKeys(0, 1)
		for _, file := range f.victim().Files(func(iceberg.DataFile) bool { return true }) {
			f.victim().Write(file.FilePath(), content.Bytes())
		}

		rep, err := f.repair(RepairOptions{})
		require.ErrorIs(t, err, outcome.ErrBroken)
		require.Len(t, rep.Repair.Remaining, 2)
		for _, p := range rep.Repair.Remaining {
			require.Contains(t, p.Message, message)
			require.Contains(t, p.Action, "--drop-missing-")
		}
	}
}

func TestRepair_WarnsOfOverwrite(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows := f.createForRepair("1")
	f.victim().Inject("wrong bounds")
	require.Contains(t, f.requireRepaired(RepairOptions{ReadData: true}, rows).Fixes[0].Message, "may have been overwritten")
}

func TestRepair_LeavesDuplicateWithAnotherSpelling(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createForRepair("1")
	victim := f.victim()
	file := victim.Files(checktest.IsData)[0]
	victim.CopyEntry(file, checktest.Record{"file_path": strings.TrimPrefix(file.FilePath(), "file://")})

	rep, err := f.repair(dropDuplicates)
	require.ErrorIs(t, err, outcome.ErrBroken)
	require.Empty(t, rep.Repair.Fixes)
	require.Contains(t, rep.Repair.Remaining[0].Message, "spellings")
}
