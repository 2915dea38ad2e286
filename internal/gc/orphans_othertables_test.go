package gc_test

import (
	"context"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/ownership"
	"compactor/internal/gc"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
)

func TestOrphans_TableRenamedDuringTheRunIsNotDropped(t *testing.T) {
	// The run's index lacks the first name, and has another table under the second.
	for _, newName := range []string{"unlisted", "backup"} {
		t.Run(newName, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			ctx := storetest.Context(t.Context(), f.Catalog.Store())
			old := f.CreateWithFiles(1)
			backup := f.CreateTable(table.Identifier{"ns", "backup"})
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
				o.OlderThan = gc.MinOrphanAge
				owner := ownership.NewChecker(ownership.Options{Catalog: f.Catalog, Index: index}, reload)
				assert.ErrorContains(t, gc.NewOrphans(owner, o, zerolog.Nop()).Find(ctx, f.Load()), "table ns."+newName+" also stores files")
			}
		})
	}
}
