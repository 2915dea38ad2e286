//go:build pictures

package main

import (
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/demo"
	"compactor/internal/testing/storetest"
)

// TestPictures generates the README's screenshots of the HTML report for the demo table before
// maintenance.
func TestPictures(t *testing.T) {
	config, cat := newEmbeddedCatalog(t)
	_, err := demo.Create(storetest.Context(t.Context(), cat.Store()), cat.Client(), demo.Ident())
	require.NoError(t, err)
	require.NoError(t, demo.Fill(t.Context(), cat, demo.Ident()))

	page := filepath.Join(t.TempDir(), "health.html")
	f := &fixture{t: t, env: map[string]string{}}
	r := f.compactor("inspect", "--config", config, "--html", page, "demo.events")
	require.Zero(t, r.code, r.stderr)

	dir := filepath.Join("..", "..", "docs", "images")
	require.NoError(t, os.MkdirAll(dir, 0o755))
	b := newBrowser(t)
	for name, dark := range map[string]bool{"light": false, "dark": true} {
		p := b.open((&url.URL{Scheme: "file", Path: page}).String(), screen{width: 900, height: 560, dark: dark})
		eval[any](p, t, `document.querySelectorAll(".table > .soft, h1 + .soft").forEach(e => e.remove()); document.querySelector("details").open = false`)
		screenshot(p, t, filepath.Join(dir, "health-"+name+".png"))
	}
}
