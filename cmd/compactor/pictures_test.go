//go:build pictures

package main

import (
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/demo"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

// TestPictures generates the screenshots of the HTML report: the page of the demo table before maintenance, and the
// overview of a catalog with several tables.
func TestPictures(t *testing.T) {
	config, cat := newEmbeddedCatalog(t)
	f := &fixture{t: t, env: map[string]string{}}
	run := func(args ...string) {
		r := f.compactor(slices.Insert(args, 1, "--config", config)...)
		require.Zero(t, r.code, r.stderr)
	}
	ctx := storetest.Context(t.Context(), cat.Store())
	createDemo := func(ident ...string) {
		_, err := demo.Create(ctx, cat.Client(), ident)
		require.NoError(t, err)
		require.NoError(t, demo.Fill(t.Context(), cat, ident))
	}
	create := func(ident ...string) *table.Table {
		tabletest.Create(ctx, t, cat.Client(), ident, tabletest.Schema())
		tbl, err := cat.LoadTable(ctx, ident)
		require.NoError(t, err)
		return tbl
	}

	createDemo(demo.Ident()...)
	createDemo("web", "clicks")
	run("run", "web.clicks")
	tabletest.AppendFiles(t, create("ops", "logs"), 40, 5000)
	tabletest.AppendFiles(t, create("hr", "people"), 1, 20_000)
	orders := tabletest.AppendFiles(t, create("sales", "orders"), 3, 100_000)
	tabletest.DeleteWhere(t, orders, iceberg.LessThan(iceberg.Reference("id"), int64(105_000)))

	b := newBrowser(t)
	for name, picture := range map[string]struct {
		tables, hidden string
		size           screen
	}{
		"health":   {"demo.events", ".table > .soft, h1 + .soft", screen{width: 900, height: 560}},
		"overview": {"--all", ".table, h1 + .soft", screen{width: 1150, height: 300}},
	} {
		page := filepath.Join(t.TempDir(), "page.html")
		run("inspect", "--html", page, picture.tables)

		for scheme, dark := range map[string]bool{"light": false, "dark": true} {
			picture.size.dark = dark
			p := b.open((&url.URL{Scheme: "file", Path: page}).String(), picture.size)
			eval[any](p, t, fmt.Sprintf(`document.querySelector("details").open = false; document.querySelectorAll(%q).forEach(e => e.remove())`, picture.hidden))
			screenshot(p, t, filepath.Join("..", "..", "docs", "images", name+"-"+scheme+".png"))
		}
	}
}
