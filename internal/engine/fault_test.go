package engine

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/outcome"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
)

// tenFileTable returns a table with ten files of ten rows each, and its plan.
func tenFileTable(t *testing.T) (*fixture, *table.Table, *planner.Plan) {
	t.Helper()
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 10 {
		e.AppendSeries(10*i, 10)
	}
	return e, e.Load(), e.plan(planner.Options{})
}

// Faults that keep the pages intact.
var (
	dropFirstInput   = Faults{BeforeRowGroup: func(in []splice.RowGroup) []splice.RowGroup { return in[1:] }}
	rotateInputs     = Faults{BeforeRowGroup: func(in []splice.RowGroup) []splice.RowGroup { return slices.Concat(in[1:], in[:1]) }}
	repeatFirstInput = Faults{BeforeRowGroup: func(in []splice.RowGroup) []splice.RowGroup { return slices.Concat(in[:1], in[:4], in[5:]) }}
)

func TestCheck_DetectsDroppedRow(t *testing.T) {
	e, tbl, planned := tenFileTable(t)
	r := New(Options{}).WithFaults(dropFirstInput)
	results, err := r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
	require.NoError(t, err)
	require.NoError(t, results[0].Err, "the engine assumes that the row was deleted")

	_, err = r.Check(t.Context(), tbl, planned, results)
	require.ErrorIs(t, err, outcome.ErrIntegrity)
	require.ErrorContains(t, err, "100 rows in, 0 deleted by independent count, 90 out")

	removed, err := r.RemoveOutputs(t.Context(), tbl, results)
	require.NoError(t, err)
	assert.Len(t, removed, 1)
	assert.Len(t, e.FilesOnDisk(), 10)
}

func TestVerify_DetectsMisplacedRows(t *testing.T) {
	for name, faults := range map[string]Faults{"rows reordered": rotateInputs, "rows duplicated and others dropped": repeatFirstInput} {
		t.Run(name, func(t *testing.T) {
			_, tbl, planned := tenFileTable(t)
			r := New(Options{}).WithFaults(faults)
			results, err := r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
			require.NoError(t, err)

			_, err = r.Check(t.Context(), tbl, planned, results)
			require.ErrorIs(t, err, outcome.ErrIntegrity)
			require.ErrorContains(t, err, "the inputs hash to")
		})
	}
}

func TestCheck_EqualityDeletes(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 6 {
		e.AppendSeries(10*i, 10)
	}
	e.DeleteByColumn(1, `{"id":3}`, `{"id":33}`)
	tbl, planned := e.Load(), e.plan(planner.Options{})

	r := New(Options{}).WithFaults(rotateInputs)
	results, err := r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
	require.NoError(t, err)
	_, err = r.Check(t.Context(), tbl, planned, results)
	require.ErrorIs(t, err, outcome.ErrIntegrity)

	r = New(Options{}).WithFaults(dropFirstInput)
	results, err = r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
	require.NoError(t, err)
	_, err = r.Check(t.Context(), tbl, planned, results)
	require.ErrorContains(t, err, "60 rows in, 2 deleted by independent count, 49 out")

	// The counts agree if the keys were matched incorrectly in the first place.
	r = New(Options{}).WithFaults(Faults{AfterDeletes: func(deleted map[string]*deletefile.Bitmap) {
		deleted[planned.Groups[0].Files[5].Data.FilePath()].Add(0)
	}})
	results, err = r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
	require.NoError(t, err)
	err = results[0].Err
	require.ErrorIs(t, err, outcome.ErrIntegrity)
	require.ErrorContains(t, err, "that an independent check found")
}

func TestRewrite_SkipsOnlyTheBadInput(t *testing.T) {
	sc := localtable.IDStringSchema
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "s", Transform: iceberg.IdentityTransform{}})
	corruptions := map[string]func(path string) error{
		"truncated": func(path string) error { return os.Truncate(path, 300) },
		"missing":   os.Remove,
		"overwritten in the middle": func(path string) error {
			raw, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			for i := 4; i < 120; i++ {
				raw[i] = 0xA5
			}
			return os.WriteFile(path, raw, 0o600)
		},
	}

	for name, corrupt := range corruptions {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, sc, spec, nil)
			for i := range 7 {
				e.AppendJSON(fmt.Sprintf(`{"id":%d,"s":"good"}`, i), fmt.Sprintf(`{"id":%d,"s":"bad"}`, i), fmt.Sprintf(`{"id":%d,"s":"bad"}`, 10+i))
			}

			tbl, planned := e.Load(), e.plan(planner.Options{})
			require.Len(t, planned.Groups, 2)
			badPath := ""
			for _, g := range planned.Groups {
				if g.Partition == "s=bad" {
					badPath = g.Files[3].Data.FilePath()
				}
			}
			require.NoError(t, corrupt(strings.TrimPrefix(badPath, "file://")))
			onDisk := e.FilesOnDisk()

			results, err := New(Options{Parallel: 2}).Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
			require.NoError(t, err)

			for _, res := range results {
				require.NoError(t, res.Err)
				require.Len(t, res.Outputs, 1)
				onDisk = append(onDisk, strings.TrimPrefix(res.Outputs[0].FilePath(), "file://"))
				if res.Group.Partition == "s=bad" {
					require.Len(t, res.Skipped, 1)
					assert.Equal(t, badPath, res.Skipped[0].File.FilePath())
					assert.EqualValues(t, 12, res.RowsOut)
				}
			}
			assert.ElementsMatch(t, onDisk, e.FilesOnDisk(), "the first attempt leaves no outputs and removes no inputs")

			r := New(Options{})
			checked, err := r.Check(t.Context(), tbl, planned, results)
			require.NoError(t, err)
			e.CommitChanges(tbl, Changes(results, checked))
			data, _ := e.Files()
			assert.Len(t, data, 3, "two outputs and the bad file")
		})
	}
}

func TestRewrite_CleansUpAfterCancel(t *testing.T) {
	e, tbl, planned := tenFileTable(t)
	before := e.FilesOnDisk()
	cause := errors.New("claim lost")
	ctx, cancel := context.WithCancelCause(t.Context())
	r := New(Options{Progress: func(Progress) { cancel(cause) }})

	results, err := r.Rewrite(ctx, tbl, tableio.New(), planned.Groups)

	require.ErrorIs(t, err, cause)
	assert.Empty(t, results)
	assert.Equal(t, before, e.FilesOnDisk())
}

// failingIO is a FileIO whose writes fail once writesLeft reaches zero.
type failingIO struct {
	iceio.WriteFileIO
	writesLeft *int
}

func (f failingIO) Create(name string) (iceio.FileWriter, error) {
	w, err := f.WriteFileIO.Create(name)
	return failingWriter{w, f.writesLeft}, err
}

type failingWriter struct {
	iceio.FileWriter
	writesLeft *int
}

var errStorageFull = errors.New("storage is full")

func (w failingWriter) Write(p []byte) (int, error) {
	*w.writesLeft--
	if *w.writesLeft < 0 {
		return 0, errStorageFull
	}
	return w.FileWriter.Write(p)
}

// The first write fails, then the second, and so on until the rewrite succeeds.
func TestRewrite_CleansUpAfterWriteError(t *testing.T) {
	e, _, _ := tenFileTable(t)
	tbl, planned := e.Load(), e.plan(planner.Options{TargetFileSize: 1500, MinInputFiles: 2})
	before := e.FilesOnDisk()
	for calls := 0; ; calls++ {
		writesLeft := calls
		broken := table.New(tbl.Identifier(), tbl.Metadata(), tbl.MetadataLocation(), func(ctx context.Context) (iceio.IO, error) {
			fs, err := tbl.FS(ctx)
			return failingIO{fs.(iceio.WriteFileIO), &writesLeft}, err
		}, nil)

		r := New(Options{})
		results, err := r.Rewrite(t.Context(), broken, tableio.New(), planned.Groups)
		require.NoError(t, err)
		if results[0].Err == nil {
			require.Positive(t, calls)
			_, err = r.RemoveOutputs(t.Context(), tbl, results)
			require.NoError(t, err)
			assert.Equal(t, before, e.FilesOnDisk())
			return
		}

		require.ErrorIs(t, results[0].Err, errStorageFull)
		require.Equal(t, before, e.FilesOnDisk(), "after %d writes", calls)
		require.Less(t, calls, 1000)
	}
}

func TestTallyOutputs_DetectsUnreportedFile(t *testing.T) {
	_, tbl, planned := tenFileTable(t)
	res := rewriteWith(t, tbl, planned, Options{})[0]
	tally := func(created []string, read int64) error {
		return (&Result{Group: res.Group, RowsIn: 100, Outputs: res.Outputs}).tallyOutputs(tbl, created, read)
	}

	require.NoError(t, tally(res.created, 100))
	require.ErrorContains(t, tally(append(res.created, "stray.parquet"), 100), "did not report")
	require.ErrorIs(t, tally(res.created, 99), outcome.ErrIntegrity)
}

func TestRewrite_RequiresDisjointGroups(t *testing.T) {
	_, tbl, planned := tenFileTable(t)
	_, err := New(Options{}).Rewrite(t.Context(), tbl, tableio.New(), []planner.Group{planned.Groups[0], planned.Groups[0]})
	require.ErrorIs(t, err, outcome.ErrIntegrity)
}

// Each bug leaves the page's size and checksum valid, as a bug of the encoder would.
func TestVerify_DetectsFaultyFrames(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for file := range 5 {
		var rows []string
		for n := 1000 * file; n < 1000*(file+1); n++ {
			rows = append(rows, fmt.Sprintf(`{"id":%d}`, n*n*7919%9999991))
		}
		e.AppendJSON(rows...)
	}
	tbl, planned := e.Load(), e.plan(planner.Options{})

	for name, position := range map[string]func(size int) int{
		"block header": func(int) int { return 7 }, "literals": func(size int) int { return size / 2 }, "sequences": func(size int) int { return size - 2 },
	} {
		t.Run(name, func(t *testing.T) {
			r := New(Options{}).WithFaults(Faults{BeforeChunk: func(path []string, chunk *column.Output) {
				if path[0] != "id" {
					return
				}
				header, _, err := parquet.ReadPageHeader(chunk.Pieces[0])
				assert.NoError(t, err)
				frame := chunk.Pieces[1]
				frame[position(len(frame))] ^= 0x10

				// The checksum is a variable-length number, so the header may change its size.
				header.CRC = new(int32(crc32.ChecksumIEEE(frame)))
				growth := len(header.Append(nil)) - len(chunk.Pieces[0])
				chunk.Pieces[0] = header.Append(nil)
				chunk.Size += int64(growth)
				chunk.Uncompressed += int64(growth)
				chunk.Locations[0].Size += int32(growth)
			}})
			results, err := r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
			require.NoError(t, err)
			require.NoError(t, results[0].Err)

			_, err = r.Check(t.Context(), tbl, planned, results)
			require.ErrorIs(t, err, outcome.ErrIntegrity)
			require.NotContains(t, err.Error(), "checksum mismatch")
		})
	}
}
