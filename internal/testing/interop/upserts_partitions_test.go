//go:build interop

package interop

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	icebergtable "github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/testenv"
)

// upsert commits rows and deletes older rows that have the same id in the same partition.
func (h *harness) upsert(name, rows string) {
	h.t.Helper()
	ctx, tbl := context.Background(), h.load(name)
	sc, err := icebergtable.SchemaToArrowSchema(tbl.Schema(), nil, true, false)
	require.NoError(h.t, err)
	records := func(yield func(arrow.RecordBatch, error) bool) {
		rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, sc, strings.NewReader(rows))
		yield(rec, err)
	}
	// iceberg-go writes partitioned files under the table's location, ignoring write.data.path.
	builder, err := icebergtable.MetadataBuilderFromBase(tbl.Metadata(), "")
	require.NoError(h.t, err)
	require.NoError(h.t, builder.SetLoc(h.dataPath(name)))
	meta, err := builder.Build()
	require.NoError(h.t, err)
	relocated := icebergtable.New(tbl.Identifier(), meta, "", tbl.FS, nil)
	files, err := relocated.NewTransaction().WriteEqualityDeletes(ctx, []int{1}, records)
	require.NoError(h.t, err)
	for df, err := range icebergtable.WriteRecords(ctx, relocated, sc, records) {
		require.NoError(h.t, err)
		files = append(files, df)
	}

	added := manifest.FileChanges{SnapshotID: tbl.CurrentSnapshot().SnapshotID}
	for _, df := range files {
		added.Add = append(added.Add, manifest.AddedFile{File: df})
	}
	commit, err := new(manifest.Replacement).Stage(ctx, tbl, tableio.New(), added, nil)
	require.NoError(h.t, err)
	_, _, err = h.catalog().CommitTable(ctx, tbl.Identifier(), commit.Requirements, commit.Updates)
	require.NoError(h.t, err)
}

// setPartitionSpec replaces the table's partition fields.
func (h *harness) setPartitionSpec(name string, fields map[string]iceberg.Transform) {
	h.t.Helper()
	tbl := h.load(name)
	tx := tbl.NewTransaction()
	u, spec := tx.UpdateSpec(true), tbl.Spec()
	for _, f := range spec.Fields() {
		u.RemoveField(f.Name)
	}
	for column, transform := range fields {
		u.AddField(column, transform, fmt.Sprintf("%s_%d", column, spec.ID()))
	}
	require.NoError(h.t, u.Commit())
	_, err := tx.Commit(h.t.Context())
	require.NoError(h.t, err)
}

// upsertedRow is an expected row. spec and values are indexes into the test's lists.
type upsertedRow struct{ id, spec, values, v int }

// Compaction applies an equality delete only within its partition and spec, unless that spec is
// unpartitioned. The partitions have edge-case values. PyIceberg and DuckDB then find the same rows
// with filters on partitions, bounds and keys. DuckDB itself cannot apply such deletes in a null
// partition.
func TestUpserts_Partitioned(t *testing.T) {
	specs := []map[string]iceberg.Transform{
		{"s": iceberg.IdentityTransform{}, "n": iceberg.TruncateTransform{Width: 10}, "day": iceberg.MonthTransform{}},
		{"s": iceberg.TruncateTransform{Width: 1}, "m": iceberg.IdentityTransform{}, "id": iceberg.BucketTransform{NumBuckets: 3}},
		{},
		{"day": iceberg.IdentityTransform{}, "m": iceberg.BucketTransform{NumBuckets: 4}},
	}
	wantStrings := []string{"", "None", "größe 🙂/= '%", "null", " "}
	values := []string{
		`"s":"","n":-1,"day":"1969-12-31","m":"-1.28"`, `"s":null,"n":null,"day":null,"m":null`, `"s":"größe 🙂/= '%","n":-2147483640,"day":"0001-01-01","m":"0.00"`,
		`"s":"null","n":2147483647,"day":"9998-12-31","m":"9999999.99"`, `"s":" ","n":0,"day":"1970-01-01","m":"-9999999.99"`,
	}

	for _, version := range testenv.Sample(t, 2, []string{"2", "3"}) {
		for _, often := range []bool{false, true} {
			t.Run(fmt.Sprintf("version %s, compacted often %t", version, often), func(t *testing.T) {
				h := newHarness(t)
				h.duck("t", fmt.Sprintf("CREATE TABLE {t} (id BIGINT, s VARCHAR, n INTEGER, day DATE, m DECIMAL(9,2), v INTEGER) WITH ('format-version'='%s', 'write.data.path'='%s')", version, h.dataPath("t")),
					"INSERT INTO {t} (id, v) VALUES (0, -1), (9, -1)")

				rows := []upsertedRow{{0, -1, 1, -1}, {9, -1, 1, -1}}
				for spec, fields := range specs {
					h.setPartitionSpec("t", fields)
					for round := range 4 {
						var added []string
						for id := range values {
							row := upsertedRow{id, spec, (id + round%2) % len(values), 10*spec + round}
							rows = slices.DeleteFunc(rows, func(r upsertedRow) bool {
								return r.id == id && (len(fields) == 0 || (r.spec == spec && r.values == row.values))
							})
							rows = append(rows, row)
							added = append(added, fmt.Sprintf(`{"id":%d,%s,"v":%d}`, id, values[row.values], row.v))
						}
						h.upsert("t", "["+strings.Join(added, ",")+"]")
					}
					if !often && spec+1 < len(specs) {
						continue
					}

					code, steps, log := h.compactor("t", "compact", "--rewrite-all", "--verify")
					require.Zero(t, code, "%+v\n%s", steps, log)

					var want []string
					for _, r := range rows {
						want = append(want, fmt.Sprintf("%d|%s|%d", r.id, wantStrings[r.values], r.v))
					}
					slices.Sort(want)
					for _, engine := range []string{"[dict(zip(('id', 's', 'v'), r)) for r in duck.execute('SELECT id, s, v FROM lake.%s').fetchall()]", "catalog.load_table('%s').scan().to_arrow().to_pylist()"} {
						var found []string
						require.NoError(t, python.eval(t, `result = [f"{r['id']}|{r['s']}|{r['v']}" for r in `+fmt.Sprintf(engine, h.table("t"))+"]", &found))
						slices.Sort(found)
						require.Equal(t, want, found, "spec %d: %s", spec, engine)
					}
					h.checkFilters("after compact", "t")
				}
			})
		}
	}
}
