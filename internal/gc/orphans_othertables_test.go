package gc_test

import (
	"context"
	"fmt"
	"iter"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/ownership"
	"compactor/internal/gc"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestOrphans_TableRenamedDuringTheRunIsNotDropped(t *testing.T) {
	// The run's index lacks the first name, and has another table under the second. With the third, it also has a gap.
	for _, newName := range []string{"unlisted", "backup", "beside_unreadable"} {
		t.Run(newName, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			ctx := storetest.Context(t.Context(), f.Catalog.Store())
			old := f.CreateWithFiles(1)
			backup := f.CreateTable(table.Identifier{"ns", "backup"})
			if newName == "beside_unreadable" {
				f.RegisterMetadata(table.Identifier{"ns", "unreadable"}, "file://"+f.Dir+"/missing.metadata.json")
			}
			index := &ownership.Index{}
			_, err := index.Search(ctx, f.Catalog, old, ownership.Complete)
			require.NoError(t, err)

			require.NoError(t, f.Catalog.Client().DropTable(ctx, backup.Identifier()))
			_, err = f.Catalog.Client().RenameTable(ctx, f.Ident, table.Identifier{"ns", newName})
			require.NoError(t, err)
			f.CreateWithFiles(1)
			f.AgeAllFiles()

			reload := func(context.Context) (*table.Table, error) { return f.Load(), nil }
			for _, o := range []gc.OrphanOptions{{TrashDroppedTables: true}, {DroppedTables: []string{old.Metadata().TableUUID().String()}}} {
				if o.TrashDroppedTables && newName == "beside_unreadable" {
					continue // The gap alone keeps the files.
				}
				o.OlderThan = gc.MinOrphanAge
				owner := ownership.NewChecker(ownership.Options{Catalog: f.Catalog, Index: index}, reload)
				assert.ErrorContains(t, gc.NewOrphans(owner, o, zerolog.Nop()).Find(ctx, f.Load()), "table ns."+newName+" also stores files")
			}
		})
	}
}

// The renamed table may still write data here, and only a search of the whole catalog finds it.
func TestOrphans_FindsRenamedTableInLargeCatalog(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	old, renamed := f.CreateWithFiles(1), table.Identifier{"zz", "renamed"}
	require.NoError(t, f.Catalog.Client().DropTable(t.Context(), f.Ident))
	f.RegisterMetadata(renamed, old.MetadataLocation())
	f.WriteOrphan(f.CreateTable(f.Ident).Location(), "data/of-renamed.parquet", 0)
	f.AgeAllFiles()

	names := []table.Identifier{f.Ident, renamed}
	for i := range 250 {
		names = append(names, table.Identifier{"ns", fmt.Sprint("nearer", i)})
	}
	index := &ownership.Index{}
	index.AddListing(names)
	owner := ownership.NewChecker(ownership.Options{Catalog: f.Catalog, Index: index}, newOwnerOf(f).Reload)

	plan := gc.NewOrphans(owner, gc.OrphanOptions{OlderThan: gc.MinOrphanAge, TrashDroppedTables: true}, zerolog.Nop())
	require.ErrorContains(t, plan.Find(t.Context(), f.Load()), "table zz.renamed also stores files")
}

// An earlier table in the location may have been moved to another catalog, or be hidden by a gap in the search.
func TestOrphans_KeepsFilesOfEarlierTableUntilItCountsAsDropped(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	newest := strings.TrimPrefix(f.CreateWithFiles(1).MetadataLocation(), "file://")
	earlier := f.AllFiles()
	require.NoError(t, f.Catalog.Client().DropTable(t.Context(), f.Ident))
	f.CreateTable(f.Ident)
	f.AgeAllFiles()
	before := f.AllFiles()
	removeOrphans := func(trashDropped bool, want ...string) {
		t.Helper()
		_, err := f.Apply(steptest.Tuned(maintenance.OrphanOptions{}, func(o *gc.OrphanOptions) { o.TrashDroppedTables = trashDropped }))
		require.NoError(t, err)
		f.RequireDeleted(before, want...)
	}

	removeOrphans(false)

	f.SetAge(newest, time.Hour) // It is still being written.
	removeOrphans(true)

	f.SetAge(newest, steptest.TenDays)
	f.Commit.Catalog = unlistableCatalog{f.Catalog}
	removeOrphans(true)

	f.Commit.Catalog = f.Catalog
	removeOrphans(true, earlier...)
}

// unlistableCatalog fails to list its tables, as during an outage.
type unlistableCatalog struct{ *steptest.Catalog }

func (unlistableCatalog) ListTables(context.Context, table.Identifier) iter.Seq2[table.Identifier, error] {
	return func(yield func(table.Identifier, error) bool) { yield(nil, storetest.ErrInjected) }
}

func (c unlistableCatalog) Walk(ctx context.Context, _ func(table.Identifier) bool) iter.Seq2[table.Identifier, error] {
	return c.ListTables(ctx, nil)
}

// In each case, someone else may need a file that the table does not reference.
func TestOrphans_KeepsFileThatOthersMayNeed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		share      func(f *steptest.Fixture, tbl *table.Table, file string)
		isAnswered bool // The step knows which files to keep, and succeeds.
	}{
		"second name": {share: func(f *steptest.Fixture, tbl *table.Table, _ string) {
			f.RegisterMetadata(table.Identifier{"ns", "second"}, tbl.MetadataLocation())
		}},
		"another table writes here": {share: func(f *steptest.Fixture, tbl *table.Table, _ string) {
			f.CreateTable(table.Identifier{"ns", "guest"}, steptest.WithProps(table.WriteDataPathKey, tbl.Location()+"/data"))
		}},
		"committed through another catalog": {isAnswered: true, share: func(f *steptest.Fixture, _ *table.Table, file string) {
			commitDataFileAt(f.InSecondCatalog(), "file://"+file)
		}},
		"imported by another table": {isAnswered: true, share: func(f *steptest.Fixture, tbl *table.Table, file string) {
			record := f.WriteOrphan(tbl.Location(), "_compactor/imported.json", 0)
			require.NoError(f.T, os.WriteFile(record, fmt.Appendf(nil, `{%q: "ns.importer"}`, "file://"+file), 0o600))
		}},
		"corrupt record of imports": {share: func(f *steptest.Fixture, tbl *table.Table, _ string) {
			f.WriteOrphan(tbl.Location(), "_compactor/imported.json", 0)
		}},
		"corrupt Flink checkpoint": {share: func(f *steptest.Fixture, tbl *table.Table, _ string) {
			job := strings.Repeat("a", 32)
			tabletest.AppendWithSummary(f.T, tbl, table.MainBranch, tabletest.SequentialRows(9, 1), tabletest.FlinkSummary(job, job, 5))
			f.WriteOrphan(tbl.Location(), "metadata/"+job+"-"+job+"-00000-0-6-00001.avro", time.Hour)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			tbl := f.CreateWithFiles(1)
			c.share(f, tbl, f.WriteOrphan(tbl.Location(), "data/shared.parquet", steptest.TenDays))
			before := f.AllFiles()

			_, err := f.Apply(maintenance.OrphanOptions{})
			require.Equal(t, c.isAnswered, err == nil, "%v", err)
			f.RequireDeleted(before)

			// Only a dry run may skip checks, even with MetadataOnly.
			plan := gc.NewOrphans(newOrphansChecker(f), gc.OrphanOptions{OlderThan: gc.MinOrphanAge, MetadataOnly: true}, zerolog.Nop())
			require.Equal(t, c.isAnswered, plan.Find(t.Context(), f.Load()) == nil)
		})
	}
}
