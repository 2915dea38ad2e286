package maintenance_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/pkg/claim"
	"compactor/pkg/maintenance"
)

// This example compacts a table in a SQLite catalog, using a file lock as the claim.
func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "warehouse")
	check(err)
	defer func() { check(os.RemoveAll(dir)) }()

	cat, err := maintenance.OpenCatalog(ctx, maintenance.CatalogConfig{
		Type: "sql", URI: filepath.Join(dir, "catalog.db"), Warehouse: "file://" + dir, Create: true,
	})
	check(err)
	defer func() { check(cat.Close()) }()
	tbl := createOrders(ctx, cat, 6)

	locks, err := claim.Open(ctx, claim.Config{Mode: claim.ModeFile, Dir: dir})
	check(err)
	defer func() { check(locks.Close()) }()

	m := maintenance.New(cat, tableClaimer{locks: locks, realm: "example"})
	report, err := m.Compact(ctx, tbl, maintenance.CompactOptions{})
	check(err)

	fmt.Printf("compacted %d files into %d\n", report.Rewritten.FilesIn, report.Rewritten.FilesOut)
	// Output: compacted 6 files into 1
}

// A dry run only plans, so it needs no Claimer.
func ExampleMaintainer_Compact_dryRun() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "warehouse")
	check(err)
	defer func() { check(os.RemoveAll(dir)) }()

	cat, err := maintenance.OpenCatalog(ctx, maintenance.CatalogConfig{
		Type: "sql", URI: filepath.Join(dir, "catalog.db"), Warehouse: "file://" + dir, Create: true,
	})
	check(err)
	defer func() { check(cat.Close()) }()
	tbl := createOrders(ctx, cat, 6)

	report, err := maintenance.New(cat, nil).Compact(ctx, tbl, maintenance.CompactOptions{DryRun: true})
	check(err)

	fmt.Println(report.Plan.Total.Files, "files into", report.Plan.Total.Outputs)
	// Output: 6 files into 1
}

// tableClaimer adapts package claim to maintenance.Claimer.
type tableClaimer struct {
	locks claim.Claimer
	realm string // must be the same for all writers of the table
}

func (c tableClaimer) Acquire(ctx context.Context, req maintenance.ClaimRequest) (maintenance.Claim, error) {
	last := len(req.Table) - 1
	key := claim.Key{Realm: c.realm, Namespace: req.Table[:last], Table: req.Table[last]}

	held, err := c.locks.Acquire(ctx, key, claim.AcquireOptions{Timeout: time.Minute})
	if err != nil {
		return nil, translateClaimError(err)
	}
	return tableClaim{held}, nil
}

type tableClaim struct{ *claim.Claim }

func (c tableClaim) Verify(ctx context.Context) (time.Time, error) {
	deadline, err := c.Claim.Verify(ctx)
	return deadline, translateClaimError(err)
}

func translateClaimError(err error) error {
	switch {
	case errors.Is(err, claim.ErrHeld):
		return fmt.Errorf("%w: %w", maintenance.ErrClaimHeld, err)
	case errors.Is(err, claim.ErrLost):
		return fmt.Errorf("%w: %w", maintenance.ErrClaimLost, err)
	}
	return err
}

// createOrders creates the table sales.orders with the given number of single-row data files.
func createOrders(ctx context.Context, cat *maintenance.CatalogClient, files int) *table.Table {
	ident := table.Identifier{"sales", "orders"}
	schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64})
	arrowSchema, err := table.SchemaToArrowSchema(schema, nil, false, false)
	check(err)

	ctx = cat.Context(ctx)
	check(cat.Iceberg().CreateNamespace(ctx, ident[:1], nil))
	tbl, err := cat.Iceberg().CreateTable(ctx, ident, schema)
	check(err)

	for id := range files {
		rows, err := array.TableFromJSON(memory.DefaultAllocator, arrowSchema, []string{fmt.Sprintf(`[{"id": %d}]`, id)})
		check(err)
		tbl, err = tbl.AppendTable(ctx, rows, 1, nil)
		rows.Release()
		check(err)
	}

	tbl, err = cat.LoadTable(ctx, ident)
	check(err)
	return tbl
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
