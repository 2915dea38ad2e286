package engine

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/parquet"
	"compactor/internal/parquet/audit"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/rewritetest"
)

// newCopyableTable returns a table with four healthy files whose row groups can be copied, and the contents and row
// count of such a file.
func newCopyableTable(t *testing.T) (e *fixture, raw []byte, rows int64) {
	t.Helper()
	e = newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	raw, rows = movableFile(t, compress.Codecs.Zstd, true)

	// Only a file that has the table's codec in all columns can be copied.
	e.addRawFile(raw, rows)
	path := e.compact(planner.Options{RewriteAll: true}, Options{}).results[0].Outputs[0].FilePath()
	raw, err := os.ReadFile(strings.TrimPrefix(path, "file://"))
	require.NoError(t, err)

	e = newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	raw = editPages(t, raw, func(h *parquet.PageHeader) { h.CRC = nil })
	for range 4 {
		e.addRawFile(raw, rows)
	}
	return e, raw, rows
}

func editPages(t *testing.T, raw []byte, edit func(*parquet.PageHeader)) []byte {
	t.Helper()
	edited, err := rewritetest.EditMetadata(raw, edit, func(*parquet.FileMetaData) {})
	require.NoError(t, err)
	return edited
}

// breakLastFrame corrupts the last zstd frame of a file, without changing its size.
func breakLastFrame(raw []byte) []byte {
	raw = bytes.Clone(raw)
	copy(raw[bytes.LastIndex(raw, []byte("\x28\xb5\x2f\xfd")):], "junk")
	return raw
}

func TestVerify_SkipsInputWithCorruptCopiedPage(t *testing.T) {
	for name, corrupt := range map[string]func(t *testing.T, raw []byte) []byte{
		"healthy":         nil,
		"compressed data": func(_ *testing.T, raw []byte) []byte { return breakLastFrame(raw) },
		"checksum": func(t *testing.T, raw []byte) []byte {
			return editPages(t, raw, func(h *parquet.PageHeader) { h.CRC = new(int32(1)) })
		},
		"value count": func(t *testing.T, raw []byte) []byte {
			return editPages(t, raw, func(h *parquet.PageHeader) {
				if h.Data != nil {
					h.Data.NumValues--
				}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			e, raw, rows := newCopyableTable(t)
			if corrupt != nil {
				raw = corrupt(t, raw)
			}
			fifth := e.writeRawFile(raw, rows)
			e.Commit(func(tx *table.Transaction) {
				require.NoError(t, tx.AddDataFiles(t.Context(), []iceberg.DataFile{fifth}, nil, table.WithoutAutoNameMapping()))
			})

			tbl, planned, r := withCopyingStore(t, e.Load()), e.plan(planner.Options{RewriteAll: true}), New(Options{ServerSideCopy: splice.CopyAlways})
			results := rewriteOnly(t, tbl, planned, r)
			require.Empty(t, results[0].NotCopied)
			require.Equal(t, 5*rows, results[0].RowsOut)
			checked, err := r.Check(t.Context(), tbl, planned, results)
			require.NoError(t, err)

			res := results[0]
			require.NoError(t, res.Err)
			require.True(t, res.Verified)
			require.Positive(t, res.Pages.BytesCopied)
			require.Len(t, e.FilesOnDisk(), 6, "only one output remains")
			if corrupt == nil {
				require.Empty(t, res.Skipped)
				require.Len(t, Changes(results, checked).Remove, 5)
				return
			}
			require.Len(t, res.Skipped, 1)
			require.Equal(t, fifth.FilePath(), res.Skipped[0].File.FilePath())
			require.ErrorIs(t, res.Skipped[0].Err, audit.ErrCorrupt)
			require.Equal(t, 4*rows, res.RowsOut)
			require.Len(t, Changes(results, checked).Remove, 4)
		})
	}
}

// The inputs are healthy, so the object store is at fault, and no input is skipped.
func TestVerify_RejectsCorruptCopyOfHealthyInput(t *testing.T) {
	e, _, _ := newCopyableTable(t)
	tbl, planned, r := withCopyingStore(t, e.Load()), e.plan(planner.Options{RewriteAll: true}), New(Options{ServerSideCopy: splice.CopyAlways})
	results := rewriteOnly(t, tbl, planned, r)
	require.Empty(t, results[0].NotCopied)

	path := strings.TrimPrefix(results[0].Outputs[0].FilePath(), "file://")
	output, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, breakLastFrame(output), 0o600))

	_, err = r.Check(t.Context(), tbl, planned, results)
	require.ErrorIs(t, err, outcome.ErrIntegrity)
	require.False(t, results[0].Verified)
	require.Empty(t, results[0].Skipped)
}

func TestVerify_MatchesCopiedVariantsWithoutTheirSources(t *testing.T) {
	e := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
	e.appendVariants(`{"a":1}`, `[2,"x"]`)
	e.compact(planner.Options{RewriteAll: true}, Options{}) // Adds the row lineage columns.

	var log bytes.Buffer
	o := Options{ServerSideCopy: splice.CopyAlways, Logger: zerolog.New(&log)}
	res := rewriteWith(t, withCopyingStore(t, e.Load()), e.plan(planner.Options{RewriteAll: true}), o)[0]
	require.True(t, res.Verified)
	require.Positive(t, res.Pages.BytesCopied, res.NotCopied)
	require.NotContains(t, log.String(), "reading the inputs again")
}
