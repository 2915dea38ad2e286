package main

import (
	"context"
	"iter"
	"testing"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// unlistedMetadata hides metadata files from listings.
type unlistedMetadata struct{ store.Backend }

func (m unlistedMetadata) List(ctx context.Context, prefix, namePrefix string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range m.Backend.List(ctx, prefix, namePrefix) {
			if !metadatafile.IsName(o.Path) && !yield(o, err) {
				return
			}
		}
	}
}

// The ownership checks see neither the victim's catalog nor its metadata files, so only the trash protects it.
func TestSharedFiles_RecoverWithoutOwnershipChecks(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	register := func(commits int) func(f, victim *steptest.Fixture) {
		return func(f, victim *steptest.Fixture) {
			victim.RegisterMetadata(victim.Ident, f.Load().MetadataLocation())
			tabletest.AppendFiles(f.T, victim.Load(), commits, 2)
		}
	}
	createIn := func(dir string) func(f, victim *steptest.Fixture) {
		return func(f, victim *steptest.Fixture) {
			tabletest.AppendFiles(f.T, victim.CreateTable(victim.Ident, icebergcatalog.WithLocation(f.Load().Location()+dir)), 2, 2)
		}
	}

	for name, share := range map[string]func(f, victim *steptest.Fixture){
		"copied catalog":      register(0),
		"unregistered commit": register(1),
		"stale entry":         register(2),
		"diverged entries": func(f, victim *steptest.Fixture) {
			register(2)(f, victim)
			tabletest.AppendFiles(f.T, f.Load(), 2, 2)
		},
		"same location": createIn(""),
		"nested table":  createIn("/data/nested"),
		"shared data directory": func(f, victim *steptest.Fixture) {
			tabletest.AppendFiles(f.T, victim.CreateTable(victim.Ident, steptest.WithProps(table.WriteDataPathKey, f.Load().Location()+"/data")), 2, 2)
		},
		"imported files": func(f, victim *steptest.Fixture) {
			victim.CreateWithFiles(1)
			victim.CommitUnchecked(nil, steptest.CurrentFiles(f.T, f.Load())...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{Wrap: func(b store.Backend) store.Backend { return unlistedMetadata{b} }})
			f.UseTrash()
			f.CreateWithSnapshots(3)
			victim := steptest.New(t, steptest.Options{})
			share(f, victim)
			rows := tabletest.Rows(t, victim.Load())

			f.RewriteAll()
			_, err := f.Apply(maintenance.ExpireOptions{})
			require.NoError(t, err)
			f.AgeAllFiles()
			f.TrashOrphans()

			cli := &fixture{t: t, env: map[string]string{"COMPACTOR_CATALOG_URI": "sqlite:" + victim.Dir + "/catalog.db", "COMPACTOR_CLAIM_MODE": "none"}}
			checked := cli.compactor("check", "ns.events")
			require.Equal(t, 6, checked.code, checked.stdout)
			require.Contains(t, checked.stdout, "from the trash")
			repaired := cli.compactor(printedCommands(checked.stdout)[0]...)
			require.Contains(t, repaired.stdout, "fixed") // A stale entry remains an error of its own.
			require.Equal(t, rows, tabletest.Rows(t, victim.Load()))
		})
	}
}
