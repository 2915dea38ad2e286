//go:build bench

// Command iceberggo compacts the benchmark's table with iceberg-go's default settings. Its argument
// is the SQLite catalog file.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog"
	_ "github.com/apache/iceberg-go/catalog/sql"
	"github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/compaction"
	_ "github.com/uptrace/bun/driver/sqliteshim"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: iceberggo CATALOG_FILE")
	}
	if err := compact(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func compact(ctx context.Context, catalogFile string) error {
	cat, err := catalog.Load(ctx, "bench", iceberg.Properties{
		"type": "sql", "sql.driver": "sqliteshim", "sql.dialect": "sqlite", "uri": "file:" + catalogFile,
	})
	if err != nil {
		return fmt.Errorf("open catalog: %w", err)
	}
	tbl, err := cat.LoadTable(ctx, table.Identifier{"db", "t"})
	if err != nil {
		return fmt.Errorf("load table: %w", err)
	}

	planned, err := compaction.Analyze(ctx, tbl, compaction.DefaultConfig())
	if err != nil {
		return fmt.Errorf("plan: %w", err)
	}
	groups := make([]table.CompactionTaskGroup, len(planned.Groups))
	for i, g := range planned.Groups {
		groups[i] = table.CompactionTaskGroup{PartitionKey: g.PartitionKey, Tasks: g.Tasks, TotalSizeBytes: g.TotalSizeBytes}
	}

	tx := tbl.NewTransaction()
	if _, err := tx.RewriteDataFiles(ctx, groups, table.RewriteDataFilesOptions{}); err != nil {
		return fmt.Errorf("rewrite: %w", err)
	}
	if _, err := tx.Commit(ctx); err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	return nil
}
