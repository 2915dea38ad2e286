package rewrite_test

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog"
	_ "github.com/apache/iceberg-go/catalog/sql"
	"github.com/apache/iceberg-go/table"
	_ "github.com/uptrace/bun/driver/sqliteshim"

	"compactor/pkg/rewrite"
)

// This example compacts a table and commits the result.
func Example() {
	ctx := context.Background()
	cat, tbl, cleanup := newExampleTable(ctx)
	defer cleanup()

	plan, err := rewrite.NewPlan(ctx, tbl, rewrite.Options{Verify: true})
	panicOnError(err)
	result, err := plan.Rewrite(ctx)
	panicOnError(err)
	defer result.Close()
	panicOnError(result.Check(ctx))

	for _, res := range result.Groups() {
		panicOnError(res.Err) // Each group can fail on its own.
		fmt.Printf("files: %d -> %d\n", len(res.Group.Files), len(res.Outputs))
		fmt.Printf("rows: %d -> %d\n", res.Group.Rows, res.RowsOut)
	}

	commit, err := result.Stage(ctx, nil)
	panicOnError(err)
	metadata, _, err := cat.CommitTable(ctx, tbl.Identifier(), commit.Requirements, commit.Updates)
	panicOnError(err)
	fmt.Println("operation:", metadata.CurrentSnapshot().Summary.Operation)

	// Output:
	// files: 5 -> 1
	// rows: 10 -> 10
	// operation: replace
}

// This example prints what a compaction would do, without writing anything.
func ExampleNewPlan() {
	ctx := context.Background()
	_, tbl, cleanup := newExampleTable(ctx)
	defer cleanup()

	plan, err := rewrite.NewPlan(ctx, tbl, rewrite.Options{TargetFileSize: 128 << 20})
	panicOnError(err)

	for _, group := range plan.Groups() {
		fmt.Printf("%s: %s\n", group.ID, group.Reason)
	}
	for _, skip := range plan.Skipped() {
		fmt.Printf("skipped %s: %s\n", skip.Subject, skip.Reason)
	}

	// Output:
	// group-0001: 5 files are outside the target size range
}

// This example commits a compaction after another writer has appended to the table.
func ExampleResult_Rebase() {
	ctx := context.Background()
	cat, tbl, cleanup := newExampleTable(ctx)
	defer cleanup()

	plan, err := rewrite.NewPlan(ctx, tbl, rewrite.Options{})
	panicOnError(err)
	result, err := plan.Rewrite(ctx)
	panicOnError(err)
	defer result.Close()
	panicOnError(result.Check(ctx))

	tbl = appendTwoRows(ctx, tbl) // The concurrent commit.

	panicOnError(result.Rebase(ctx, tbl))
	for _, res := range result.Groups() {
		panicOnError(res.Err) // ErrChanged would mean that the group must be planned again.
	}

	commit, err := result.Stage(ctx, nil)
	panicOnError(err)
	metadata, _, err := cat.CommitTable(ctx, tbl.Identifier(), commit.Requirements, commit.Updates)
	panicOnError(err)

	summary := metadata.CurrentSnapshot().Summary.Properties
	fmt.Printf("%s rows in %s files\n", summary["total-records"], summary["total-data-files"])

	// Output:
	// 12 rows in 2 files
}

// newExampleTable creates a table of five small files in a temporary SQLite catalog.
func newExampleTable(ctx context.Context) (cat catalog.Catalog, tbl *table.Table, cleanup func()) {
	dir, err := os.MkdirTemp("", "rewrite-example")
	panicOnError(err)

	cat, err = catalog.Load(ctx, "example", iceberg.Properties{
		"type": "sql", "sql.driver": "sqliteshim", "sql.dialect": "sqlite",
		"uri": "file:" + dir + "/catalog.db", "warehouse": "file://" + dir,
	})
	panicOnError(err)
	panicOnError(cat.CreateNamespace(ctx, table.Identifier{"db"}, nil))

	schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64})
	tbl, err = cat.CreateTable(ctx, table.Identifier{"db", "events"}, schema, catalog.WithLocation("file://"+dir+"/events"))
	panicOnError(err)
	for range 5 {
		tbl = appendTwoRows(ctx, tbl)
	}

	return cat, tbl, func() { panicOnError(os.RemoveAll(dir)) }
}

// appendTwoRows commits one new data file and returns the updated table.
func appendTwoRows(ctx context.Context, tbl *table.Table) *table.Table {
	schema, err := table.SchemaToArrowSchemaWithOptions(tbl.Schema(), table.ArrowSchemaOptions{})
	panicOnError(err)
	batch, _, err := array.RecordFromJSON(memory.DefaultAllocator, schema, strings.NewReader(`[{"id": 1}, {"id": 2}]`))
	panicOnError(err)
	defer batch.Release()

	reader, err := array.NewRecordReader(schema, []arrow.RecordBatch{batch})
	panicOnError(err)
	defer reader.Release()

	tbl, err = tbl.Append(ctx, reader, nil)
	panicOnError(err)
	return tbl
}

func panicOnError(err error) {
	if err != nil {
		panic(err)
	}
}
