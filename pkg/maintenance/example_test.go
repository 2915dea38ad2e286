package maintenance_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"time"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	sqlcatalog "github.com/apache/iceberg-go/catalog/sql"
	"github.com/apache/iceberg-go/table"
	"github.com/uptrace/bun/driver/sqliteshim"

	"compactor/pkg/claim"
	"compactor/pkg/maintenance"
)

// This example maintains every table of a SQLite catalog, using file locks as claims.
func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "warehouse")
	must(err)
	defer func() { must(os.RemoveAll(dir)) }()
	createOrders(ctx, dir, nil)

	cat, err := maintenance.OpenCatalog(ctx, maintenance.CatalogConfig{Type: "sql", URI: dir + "/catalog.db", Warehouse: dir})
	must(err)
	defer func() { must(cat.Close()) }()

	claims, err := claim.Open(ctx, claim.Config{Mode: claim.ModeFile, Dir: dir})
	must(err)
	defer func() { must(claims.Close()) }()

	m, err := maintenance.New(cat, claims, maintenance.Config{})
	must(err)
	report, err := m.Run(ctx, maintenance.Tables{All: true}, maintenance.RunOptions{})
	must(err)

	for _, t := range report.Tables {
		fmt.Printf("%s: compacted %d files into %d\n", t.Table, t.Compact.FilesIn, t.Compact.FilesOut)
	}
	// Output: sales.orders: compacted 6 files into 1
}

// Zero options keep what the table's properties keep. A dry run only plans, so it needs no claimer.
func ExampleMaintainer_Expire() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "warehouse")
	must(err)
	defer func() { must(os.RemoveAll(dir)) }()
	createOrders(ctx, dir, iceberg.Properties{"history.expire.max-snapshot-age-ms": "0", "history.expire.min-snapshots-to-keep": "4"})

	cat, err := maintenance.OpenCatalog(ctx, maintenance.CatalogConfig{Type: "sql", URI: dir + "/catalog.db"})
	must(err)
	defer func() { must(cat.Close()) }()

	m, err := maintenance.New(cat, nil, maintenance.Config{DryRun: true})
	must(err)
	plan, err := m.Expire(ctx, orders, maintenance.ExpireOptions{})
	must(err)

	fmt.Println(len(plan.Expired), "snapshots would expire, and", plan.Retained, "would remain")
	// Output: 2 snapshots would expire, and 4 would remain
}

func ExampleMaintainer_Inspect() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "warehouse")
	must(err)
	defer func() { must(os.RemoveAll(dir)) }()
	createOrders(ctx, dir, nil)

	cat, err := maintenance.OpenCatalog(ctx, maintenance.CatalogConfig{Type: "sql", URI: dir + "/catalog.db"})
	must(err)
	defer func() { must(cat.Close()) }()

	m, err := maintenance.New(cat, nil, maintenance.Config{})
	must(err)
	report, err := m.Inspect(ctx, maintenance.Tables{All: true}, maintenance.InspectOptions{})
	must(err)

	for _, t := range report.Tables {
		fmt.Println(t.Table, "has", t.SmallFiles, "small files, and needs", t.Due[0])
	}
	// Output: sales.orders has 6 small files, and needs compact
}

func ExampleMaintainer_Run_servers() { must(maintain(context.Background())) }

//nolint:errcheck,forbidigo // The guide shows this function.
func maintain(ctx context.Context) error {
	cat, err := maintenance.OpenCatalog(ctx, maintenance.CatalogConfig{URI: "http://lakekeeper:8181/catalog", Warehouse: "lake"})
	if err != nil {
		return err
	}
	defer cat.Close()

	claims, err := claim.Open(ctx, claim.Config{Mode: claim.ModeAdvisory, DSN: "postgres://db/lake"})
	if err != nil {
		return err
	}
	defer claims.Close()

	m, err := maintenance.New(cat, claims, maintenance.Config{MaxDuration: 50 * time.Minute})
	if err != nil {
		return err
	}
	report, err := m.Run(ctx, maintenance.Tables{All: true}, maintenance.RunOptions{Expire: true, Orphans: true})
	fmt.Print(report)
	return err
}

var orders = table.Identifier{"sales", "orders"}

// createOrders creates the table with iceberg-go, and commits six data files one by one.
func createOrders(ctx context.Context, dir string, props iceberg.Properties) {
	withIcebergGo(dir, func(cat *sqlcatalog.Catalog) {
		schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64})
		must(cat.CreateNamespace(ctx, orders[:1], nil))
		tbl, err := cat.CreateTable(ctx, orders, schema, icebergcatalog.WithProperties(props), icebergcatalog.WithLocation("file://"+dir+"/orders"))
		must(err)
		for id := range 6 {
			tbl = appendRow(ctx, tbl, id)
		}
	})
}

func withIcebergGo(dir string, use func(*sqlcatalog.Catalog)) {
	db, err := sql.Open(sqliteshim.ShimName, dir+"/catalog.db")
	must(err)
	defer func() { must(db.Close()) }()
	cat, err := sqlcatalog.NewCatalog("default", db, sqlcatalog.SQLite, nil)
	must(err)
	use(cat)
}

func appendRow(ctx context.Context, tbl *table.Table, id int) *table.Table {
	schema, err := table.SchemaToArrowSchema(tbl.Schema(), nil, false, false)
	must(err)
	rows, err := array.TableFromJSON(memory.DefaultAllocator, schema, []string{fmt.Sprintf(`[{"id": %d}]`, id)})
	must(err)
	defer rows.Release()
	tbl, err = tbl.AppendTable(ctx, rows, 1, nil)
	must(err)
	return tbl
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
