package main

import (
	"os"
	"strings"
	"testing"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// iceberg-go cleans the paths of its files and compactor does not, so these tables have both spellings.
func TestWarehouse_UncleanLocalPath(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, location := range map[string]string{
		"clean":            "file://DIR/warehouse/t",
		"repeated slash":   "file://DIR//warehouse/t",
		"leading slash":    "file:///DIR/warehouse/t",
		"dot":              "DIR/./warehouse/t",
		"parent":           "file://DIR/warehouse/../warehouse/t",
		"trailing slashes": "file://DIR/warehouse///t//",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newScheduledTable(t)
			f.drop(f.Ident...)
			f.cli.env["COMPACTOR_DEFAULTS_EXPIRE_USE_TRASH"] = "true"
			tabletest.AppendFiles(t, f.CreateTable(f.Ident, icebergcatalog.WithLocation(strings.Replace(location, "DIR", f.Dir, 1))), 2, 3)
			f.run(0, "compact ns.events --rewrite-all")
			f.run(0, "compact ns.events --rewrite-all")
			f.AgeAllFiles()
			before := f.AllFiles()

			f.requireMaintained()
			require.NotSubset(t, f.AllFiles(), before)
			f.run(0, "restore ns.events --all-runs")
			require.Subset(t, f.AllFiles(), before)

			f.AgeAllFiles()
			f.run(0, "orphans ns.events")
			require.NotEmpty(t, f.TrashFiles())
			f.AgeTrash(steptest.TenDays)
			f.run(0, "orphans ns.events")
			require.Empty(t, f.TrashFiles())
			data, err := os.ReadDir(f.dir() + "/data")
			require.NoError(t, err)
			require.Len(t, data, 1)
			f.run(0, "check --all")

			f.commitElsewhere(2)
			require.Contains(t, f.run(3, "compact ns.events --rewrite-all"), "move their metadata files out")
			require.Contains(t, f.run(0, "check --all"), "commits that the catalog lacks")
		})
	}
}
