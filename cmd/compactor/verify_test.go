package main

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func (f *fixture) createWithSchema(sc *iceberg.Schema, props iceberg.Properties) *table.Table {
	f.t.Helper()
	ctx := storetest.Context(f.t.Context(), f.directCatalog.Store())
	tabletest.Create(ctx, f.t, f.directCatalog.Client(), f.ident, sc, icebergcatalog.WithProperties(props))
	return f.load()
}

// createForWriterBugs creates a table with six files of 100 rows. The pages of id are moved, unless a file has a deleted
// row, as the last does. The column color gets a dictionary, and has nulls.
func (f *fixture) createForWriterBugs(props iceberg.Properties) *table.Table {
	f.t.Helper()
	p := iceberg.PrimitiveTypes
	all := iceberg.Properties{
		"write.parquet.compression-codec": "uncompressed", "write.parquet.page-row-limit": "100", "write.parquet.page-size-bytes": "512",
		"write.parquet.bloom-filter-enabled.column.id": "true", "write.parquet.bloom-filter-ndv.column.id": "600",
	}
	maps.Copy(all, props)
	tbl := f.createWithSchema(iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: p.Int64}, iceberg.NestedField{ID: 2, Name: "color", Type: p.String},
		iceberg.NestedField{ID: 3, Name: "tags", Type: &iceberg.ListType{ElementID: 4, Element: p.Int32}}), all)

	for file := range 6 {
		var rows []string
		for id := 100 * file; id < 100*(file+1); id++ {
			rows = append(rows, fmt.Sprintf(`{"id":%d,"color":%s,"tags":[%d,%d]}`, id, []string{"null", `"blue"`, `"pink"`}[id%3], id, -id))
		}
		raw := encodePlain(f.t, tbl, strings.Replace(all["write.parquet.compression-codec"], "uncompressed", "none", 1), rows)
		tbl = f.addRawFiles(raw, 100, 1)
	}
	return tabletest.CommitSharedPositionDelete(f.t, tbl, []int64{550})
}

// encodePlain returns a Parquet file without dictionaries that has the given JSON rows.
func encodePlain(t *testing.T, tbl *table.Table, codec string, rows []string) []byte {
	t.Helper()
	sc, err := table.SchemaToArrowSchemaWithOptions(tbl.Schema(), table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(t, err)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, sc, strings.NewReader("["+strings.Join(rows, ",")+"]"))
	require.NoError(t, err)
	raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: "v1", Encoding: "plain", Codec: codec}, rec)
	require.NoError(t, err)
	return raw
}

// addRawFiles commits copies of a Parquet file.
func (f *fixture) addRawFiles(raw []byte, rows int64, copies int) *table.Table {
	f.t.Helper()
	tbl := f.load()
	storage, err := tbl.FS(f.t.Context())
	require.NoError(f.t, err)

	var files []iceberg.DataFile
	for i := range copies {
		path := fmt.Sprintf("%s/data/raw-%d-%d.parquet", tbl.Location(), len(tbl.Metadata().Snapshots()), i)
		require.NoError(f.t, storage.(icebergio.WriteFileIO).WriteFile(path, raw))
		b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentData, path, iceberg.ParquetFile, nil, nil, nil, rows, int64(len(raw)))
		require.NoError(f.t, err)
		files = append(files, b.Build())
	}

	tx := tbl.NewTransaction()
	require.NoError(f.t, tx.AddDataFiles(f.t.Context(), files, nil, table.WithoutAutoNameMapping()))
	tbl, err = tx.Commit(f.t.Context())
	require.NoError(f.t, err)
	return tbl
}

// inColumn returns a fault that edits each chunk of a top-level field.
func inColumn(name string, edit func(*column.Output)) engine.Faults {
	return engine.Faults{BeforeChunk: func(path []string, chunk *column.Output) {
		if path[0] == name {
			edit(chunk)
		}
	}}
}

// inPage returns a fault that edits a copy of a page's body, and gives it a valid checksum as a buggy writer would. n
// counts the pages of the chunk, including its dictionary, and from the end if it is negative.
func inPage(name string, n int, edit func(body []byte)) engine.Faults {
	return inColumn(name, func(c *column.Output) {
		at := (2*n + len(c.Pieces)) % len(c.Pieces)
		body := bytes.Clone(c.Pieces[at+1])
		edit(body)

		h, _, _ := parquet.ReadPageHeader(c.Pieces[at])
		if h.CRC != nil {
			h.CRC = new(int32(crc32.ChecksumIEEE(body)))
		}
		header := h.Append(nil)
		growth := int64(len(header) - len(c.Pieces[at]))
		start := int64(len(slices.Concat(c.Pieces[:at]...)))
		c.Pieces[at], c.Pieces[at+1] = header, body

		c.Size += growth
		if h.Dictionary != nil {
			c.DictionarySize += growth
		}
		for i, l := range c.Locations {
			if l.Offset == start {
				c.Locations[i].Size += int32(growth)
			} else if l.Offset > start {
				c.Locations[i].Offset += growth
			}
		}
	})
}

// swapLastLongs exchanges the last two values of a plain page, which changes none of its statistics.
func swapLastLongs(body []byte) {
	last := body[len(body)-16:]
	copy(last, slices.Concat(last[8:], last[:8]))
}

// swapLevels exchanges the second and third level of a page's first section, which must start with a bit-packed run.
func swapLevels(body []byte) {
	_, size := binary.Uvarint(body[4:])
	body[4+size] ^= 0b110
}

// reverseIDs reverses the first column of sorted rows.
func reverseIDs(in *splice.Batch) *splice.Batch {
	rows := make([]uint32, in.Rows())
	for i := range rows {
		rows[i] = uint32(len(rows) - 1 - i)
	}
	out := &splice.Batch{Columns: slices.Clone(in.Columns), InputRows: in.InputRows}
	out.Columns[0] = new(column.Vector)
	in.Columns[0].Take(out.Columns[0], rows)
	return out
}

// Each bug makes a run with default flags exit with code 12 and commit nothing. The same run succeeds without the bug.
func TestVerify_DetectsWriterBugs(t *testing.T) {
	t.Parallel()
	const otherValues = "the inputs hash to"
	for name, c := range map[string]struct {
		bug     engine.Faults
		want    string
		command string
		flags   []string
		props   iceberg.Properties
	}{
		"values":      {bug: inPage("id", -1, swapLastLongs), want: otherValues},
		"moved bytes": {bug: inPage("id", 0, swapLastLongs), want: otherValues},
		"run":         {bug: inPage("id", 0, swapLastLongs), want: otherValues, command: "run"},
		"nulls": {want: otherValues, bug: inPage("color", 1, func(body []byte) {
			_, size := binary.Uvarint(body[4:])
			body[4+size] ^= 0b11 // The second row becomes the null.
		})},
		"lists": {bug: inPage("tags", -1, swapLevels), want: otherValues},
		"dictionaries": {want: otherValues, bug: inPage("color", 0, func(body []byte) {
			copy(body, slices.Concat(body[8:], body[:8]))
		})},
		"page order": {want: otherValues, bug: inColumn("color", func(c *column.Output) {
			c.Pieces[2], c.Pieces[3], c.Pieces[4], c.Pieces[5] = c.Pieces[4], c.Pieces[5], c.Pieces[2], c.Pieces[3]
			c.Locations, c.Index = nil, nil
		})},
		"row group order": {want: otherValues, bug: engine.Faults{BeforeRowGroup: func(in []splice.RowGroup) []splice.RowGroup {
			return slices.Concat(in[1:], in[:1])
		}}},
		"compressed bytes": {
			bug: inPage("id", -1, func(body []byte) { body[0] = 0 }), want: "decompress", props: iceberg.Properties{"write.parquet.compression-codec": "zstd"},
		},
		"codec": {bug: inColumn("id", func(c *column.Output) { c.Codec = parquet.Zstd }), want: "decompress"},
		"lost rows": {want: "deleted by independent count", bug: engine.Faults{BeforeRowGroup: func(in []splice.RowGroup) []splice.RowGroup {
			return in[1:]
		}}},
		"deletes": {want: "an independent check found", bug: engine.Faults{AfterDeletes: func(deleted map[string]*deletefile.Bitmap) {
			for path, rows := range deleted {
				if rows.Count > 0 {
					deleted[path] = deletefile.NewBitmap(100).With([]int64{51})
				}
			}
		}}},
		"sort order": {bug: engine.Faults{BeforeSortedBatch: reverseIDs}, want: "sort order", flags: []string{"--sort-order", "id desc"}},
		"bounds":     {bug: inColumn("id", func(c *column.Output) { c.Statistics.Max = c.Statistics.Min }), want: "statistics of column id"},
		"column index": {want: "column index of column id", bug: inColumn("id", func(c *column.Output) {
			c.Index.Min[1] = c.Index.Max[1]
		})},
		"offset index":  {bug: inColumn("id", func(c *column.Output) { c.Locations[1].FirstRow++ }), want: "offset index of column id"},
		"Bloom filters": {bug: inColumn("id", func(c *column.Output) { clear(c.BloomFilter[len(c.BloomFilter)/2:]) }), want: "Bloom filter of column id"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			before, objects := tabletest.Rows(t, f.createForWriterBugs(c.props)), f.objects()
			command := cmp.Or(c.command, "compact")

			f.rewriteFaults = c.bug
			r := f.runOnTable(command, c.flags...)
			require.Equal(t, 12, r.code, r.stdout+r.stderr)
			require.Contains(t, r.stdout, c.want)
			require.Zero(t, f.commitCount())
			require.Equal(t, objects, f.objects(), "the output files are removed")
			require.True(t, f.isClaimFree())

			f.rewriteFaults = engine.Faults{}
			r = f.runOnTable(command, c.flags...)
			require.Zero(t, r.code, r.stdout+r.stderr)
			require.Len(t, tabletest.Files(t, f.load()), 1)
			require.Equal(t, before, tabletest.Rows(t, f.load()))
		})
	}
}

// downloaded returns the bytes that compactor has read from Parquet files whose name has the prefix, or lacks it.
func (f *fixture) downloaded(prefix string, hasPrefix bool) (n int64) {
	for _, r := range f.s3.Requests() {
		if r.Method == http.MethodGet && strings.HasSuffix(r.Path, ".parquet") && strings.Contains(r.Path, "/"+prefix) == hasPrefix {
			n += r.ResponseBytes
		}
	}
	return n
}

// liveBytes returns the size of the table's live data files.
func (f *fixture) liveBytes() (n int64) {
	f.t.Helper()
	tasks, err := f.load().Scan().PlanFiles(f.t.Context())
	require.NoError(f.t, err)
	seen := make(map[string]bool) // A large file has several tasks.
	for _, task := range tasks {
		if !seen[task.File.FilePath()] {
			seen[task.File.FilePath()] = true
			n += task.File.FileSizeBytes()
		}
	}
	return n
}

func TestVerify_DownloadsInputsAndOutputsOnce(t *testing.T) {
	testenv.Integration(t)
	sc := rewritetest.EventSchema()
	const smallRows, largeRows = 10_000, 250_000
	small, err := rewritetest.EventFile(sc, smallRows, 0, false)
	require.NoError(t, err)
	large, err := rewritetest.EventFile(sc, largeRows, 1, false)
	require.NoError(t, err)

	for name, c := range map[string]struct {
		flags      []string
		hasDeletes bool
		inputs     float64 // how often the inputs may be downloaded
	}{
		"bin-packed":       {flags: []string{"--server-side-copy", "never"}, inputs: 1.05},
		"sorted":           {flags: []string{"--sort-order", "region"}, inputs: 1.05},
		"equality deletes": {flags: []string{"--server-side-copy", "never"}, hasDeletes: true, inputs: 1.25},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "sorted" {
				testenv.Long(t)
			}
			f := newFixture(t)
			f.createWithSchema(sc, nil)
			f.addRawFiles(small, smallRows, 400)
			tbl := f.addRawFiles(large, largeRows, 10)
			inputs := f.liveBytes()
			if c.hasDeletes {
				tabletest.CommitEqualityDelete(t, tbl, tabletest.WriteFile(t, tbl, `[{"id":3}]`))
			}

			f.s3.ResetRequests()
			r := f.compact(append(c.flags, "--rewrite-all", "--memory", "256MiB", "--temp-dir", t.TempDir())...)
			require.Zero(t, r.code, r.stdout+r.stderr)
			t.Logf("downloaded %d of %d input bytes, and %d of %d output bytes", f.downloaded("raw-", true), inputs, f.downloaded("raw-", false), f.liveBytes())
			assert.InDelta(t, 1, float64(f.downloaded("raw-", true))/float64(inputs), c.inputs-1)
			assert.InDelta(t, 1, float64(f.downloaded("raw-", false))/float64(f.liveBytes()), 0.05)
		})
	}
}

// addCopyableFiles creates a table whose row groups the object store copies, with the given number of healthy files of
// 5 MB. It returns the contents of such a file, and its number of rows.
func (f *fixture) addCopyableFiles(files int) (raw []byte, rows int64) {
	f.t.Helper()
	const count = 25_000
	f.writeConfig(string(f.mode), "defaults: {compact: {server_side_copy: always}}\n")
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "s", Type: iceberg.PrimitiveTypes.String})
	tbl := f.createWithSchema(sc, iceberg.Properties{"write.parquet.compression-codec": "uncompressed"})
	raw = encodePlain(f.t, tbl, "none", slices.Repeat([]string{fmt.Sprintf(`{"s":%q}`, strings.Repeat("x", 200))}, count))
	f.addRawFiles(raw, count, files)
	return raw, count
}

func TestVerify_ReadsSourcesOfCopiesOnlyOnRequest(t *testing.T) {
	t.Parallel()
	for sourceReads, flags := range [][]string{nil, {"--verify"}} {
		f := newFixture(t)
		f.addCopyableFiles(5)
		inputs := float64(f.liveBytes())

		r := f.runOnTable("run", flags...)
		require.Zero(t, r.code, r.stdout+r.stderr)
		require.Len(t, tabletest.Files(t, f.load()), 1)
		assert.InDelta(t, sourceReads, float64(f.downloaded("raw-", true))/inputs, 0.2, "inputs")
		assert.InDelta(t, 1, float64(f.downloaded("raw-", false))/inputs, 0.05, "output")
	}
}

// Four files are fewer than a group needs, but they are merged. Otherwise every run would fail on the fifth.
func TestVerify_MergesOthersThanCorruptFile(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{
		"copied":                  nil,
		"copied outside of claim": {"--claim-scope", "commit"},
		"downloaded":              {"--server-side-copy", "never"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			raw, rows := f.addCopyableFiles(4)
			f.addRawFiles(bytes.Replace(raw, []byte("x\xc8\x00\x00\x00x"), []byte("x\xff\xff\xff\x7fx"), 1), rows, 1)
			corrupt := f.load().Location() + "/data/raw-1-0.parquet"

			r := f.compact(flags...)
			require.Equal(t, 3, r.code, r.stdout+r.stderr)
			require.Contains(t, r.stdout, "file "+corrupt)
			require.Contains(t, r.stdout, "corrupt Parquet data")
			files := tabletest.Files(t, f.load())
			require.Len(t, files, 2)
			require.Contains(t, files, corrupt)
			require.Equal(t, fmt.Sprint(5*rows), f.load().CurrentSnapshot().Summary.Properties["total-records"])

			r = f.compact(flags...)
			require.Zero(t, r.code, r.stdout+r.stderr)
			require.ElementsMatch(t, files, tabletest.Files(t, f.load()))
		})
	}
}

func TestWork_VerifiesItsOutputs(t *testing.T) {
	t.Parallel()
	f, tasks := newTaskFixture(t)
	f.rewriteFaults = inColumn("id", func(c *column.Output) { c.Statistics.Max = c.Statistics.Min })
	objects := f.dataObjects()
	faulty := f.runWorker(tasks)
	require.NotZero(t, faulty.code, faulty.stderr)
	require.Equal(t, objects, f.dataObjects(), "the output files are removed")
	require.Equal(t, 12, f.publishResults(faulty.stdout).code)
	require.Zero(t, f.commitCount())

	f.rewriteFaults = engine.Faults{}
	healthy := f.runWorker(tasks)
	require.Zero(t, healthy.code, healthy.stderr)
	f.s3.ResetRequests()
	r := f.publishResults(healthy.stdout)
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Equal(t, 1, f.commitCount())
	for _, path := range tabletest.Files(t, f.load()) {
		require.Zero(t, f.downloaded(path[strings.LastIndex(path, "/")+1:], true), "the worker has read the outputs back")
	}
}
