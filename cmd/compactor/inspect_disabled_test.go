package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInspect_MarksDisabledSteps(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.writeConfig("advisory", "defaults: {expire: {enabled: false}}\n")
	f.create()

	path := filepath.Join(t.TempDir(), "health.html")
	r := f.compactor("inspect", "--config", f.config, "-o", "json", "--html", path, f.name())
	require.Equal(t, 0, r.code, r.stderr)
	require.Regexp(t, `"disabled": ?true`, r.stdout)

	page, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Contains(t, string(page), `expire</span><span class="tag plain">disabled</span>`)
	require.Contains(t, string(page), `compact</span><span class="tag plain">nothing to do</span>`)
}
