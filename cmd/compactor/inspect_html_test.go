package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/inspect"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// collectNumbers adds every number in a JSON value to numbers, keyed by its path.
func collectNumbers(path string, v any, numbers map[string]string) {
	switch v := v.(type) {
	case json.Number:
		numbers[path] = v.String()
	case map[string]any:
		for k, e := range v {
			collectNumbers(strings.TrimPrefix(path+"."+k, "."), e, numbers)
		}
	case []any:
		for i, e := range v {
			collectNumbers(fmt.Sprintf("%s.%d", path, i), e, numbers)
		}
	}
}

// tablesByName decodes an inspect report and returns its tables keyed by name.
func tablesByName(t *testing.T, content string) map[string]any {
	t.Helper()
	dec := json.NewDecoder(strings.NewReader(content))
	dec.UseNumber()
	var doc struct{ Tables []map[string]any }
	require.NoError(t, dec.Decode(&doc))
	out := map[string]any{}
	for _, entry := range doc.Tables {
		out[entry["table"].(string)] = entry
	}
	return out
}

// pageValuesScript returns the text and the numeric values, keyed by JSON path, of each table on
// the page. It throws if a path has two different values.
const pageValuesScript = `Object.fromEntries([...document.querySelectorAll("section.table")].map(s => {
	const values = {};
	for (const d of s.querySelectorAll("data")) {
		const at = d.dataset.field;
		if (at in values && values[at] !== d.value) throw new Error(at);
		if (d.textContent.trim() === "") throw new Error(at + " is not shown");
		values[at] = d.value;
	}
	return [s.dataset.table, {Values: values, Text: s.textContent}];
}))`

// The HTML report of two tables, one with deletes, partitions and a sort order, is loaded in a real
// browser. It must make no network requests, log no errors, show exactly the numbers of the JSON
// report, and fit a phone screen without horizontal scrolling.
func TestInspectHTML_MatchesJSON(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	f.writeConfig("advisory", "defaults: {orphans: {enabled: true}}\n")
	order, err := table.NewSortOrder(1, []table.SortField{{
		SourceIDs: []int{1}, Transform: iceberg.IdentityTransform{}, Direction: table.SortDESC, NullOrder: table.NullsLast,
	}})
	require.NoError(t, err)
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
	tbl := f.createPartitioned(icebergcatalog.WithPartitionSpec(&spec), icebergcatalog.WithSortOrder(order))
	for i := range 6 {
		tbl = tabletest.Append(t, tbl, fmt.Sprintf(`[{"id":%d,"s":"x","p":"a"},{"id":%d,"s":"y","p":"a"},{"id":%d,"s":"z","p":"b c/d"}]`, 3*i, 3*i+1, 3*i+2))
	}
	tabletest.DeleteWhere(t, tbl, iceberg.LessThan(iceberg.Reference("id"), int64(1)))
	f.putObjects(tbl.Location()+"/data/lost-1.parquet", tbl.Location()+"/data/lost-2.parquet")
	f.backdateObjects()

	first := f.name()
	f.ident = table.Identifier{f.lake.Namespace, "other"}
	f.create()

	path := filepath.Join(t.TempDir(), "health.html")
	require.NoError(t, os.WriteFile(path, []byte("an earlier page"), 0o640))
	r := f.compactor("inspect", "--config", f.config, "-o", "json", "--estimate-orphans", "--html", path, f.lake.Namespace+".*")
	require.Equal(t, 0, r.code, r.stderr)

	files, err := filepath.Glob(filepath.Join(filepath.Dir(path), "*"))
	require.NoError(t, err)
	require.Equal(t, []string{path}, files, "no temporary file remains")
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o640), info.Mode().Perm(), "the file mode is preserved")

	emptyBar := regexp.MustCompile(`^((?:sizes|snapshots\.ages)\.\d+\.)(?:files|snapshots)$`)
	b := newBrowser(t)
	address := (&url.URL{Scheme: "file", Path: path}).String()
	for _, viewport := range []screen{{width: 1280, height: 900}, {width: 360, height: 800, mobile: true, dark: true}} {
		p := b.open(address, viewport)
		require.Equal(t, []string{address}, b.recorded(&b.requests))
		require.Empty(t, b.recorded(&b.messages))

		page := eval[map[string]struct {
			Values map[string]string
			Text   string
		}](p, t, pageValuesScript)
		tables := tablesByName(t, r.stdout)
		require.Len(t, tables, 2)
		require.Len(t, page, 2)
		for name, doc := range tables {
			want := map[string]string{}
			collectNumbers("", doc, want)
			maps.DeleteFunc(want, func(path, _ string) bool { // These remain only because JSON is stable.
				return strings.HasPrefix(path, "compaction.requests_per_scan") || strings.HasPrefix(path, "storage.listed.")
			})
			for path, value := range maps.Clone(want) { // The histograms have no empty bars.
				if bar := emptyBar.FindStringSubmatch(path); bar != nil && value == "0" {
					maps.DeleteFunc(want, func(other, _ string) bool { return strings.HasPrefix(other, bar[1]) })
				}
			}
			require.Equal(t, want, page[name].Values, name)
			for _, step := range doc.(map[string]any)["steps"].([]any) {
				require.Contains(t, page[name].Text, step.(map[string]any)["reason"])
			}
		}

		require.Equal(t, []string{"2", "14"}, []string{page[first].Values["orphans.files"], page[first].Values["orphans.bytes"]})
		require.Contains(t, page[first].Text, "p=a")
		require.Contains(t, page[first].Text, "id desc nulls last")
		require.Contains(t, page[first].Text, "6 of 6 small", "the displayed text matches the value")

		require.LessOrEqual(t, eval[int64](p, t, `document.documentElement.scrollWidth`), viewport.width, "the page must not scroll horizontally")
		background := eval[string](p, t, `getComputedStyle(document.body).backgroundColor`)
		require.Equal(t, map[bool]string{false: "rgb(246, 247, 249)", true: "rgb(18, 22, 28)"}[viewport.dark], background)
		if dir := os.Getenv("SCREENSHOTS"); dir != "" {
			eval[any](p, t, `[...document.querySelectorAll("details")].map(d => d.open = true)`)
			screenshot(p, t, filepath.Join(dir, fmt.Sprintf("health-%d.png", viewport.width)))
		}
	}
	require.Empty(t, b.recorded(&b.proxyRequests), "nothing reached the network")
}

// The number of remaining small files in the report and the metrics matches the count of inspect,
// even after a partial compaction.
func TestCompact_SmallFilesLeftMatchesInspect(t *testing.T) {
	t.Parallel()
	config, cat := newEmbeddedCatalog(t)
	ident := table.Identifier{"left", "events"}
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
	tabletest.Create(storetest.Context(t.Context(), cat.Store()), t, cat.Client(), ident, tabletest.PartitionedSchema(), icebergcatalog.WithPartitionSpec(&spec))
	tbl, err := cat.LoadTable(t.Context(), ident)
	require.NoError(t, err)
	for i := range 6 {
		tbl = tabletest.Append(t, tbl, fmt.Sprintf(`[{"id":%d,"s":"x","p":"a"},{"id":%d,"s":"y","p":"b"}]`, 2*i, 2*i+1))
	}

	textfile := filepath.Join(t.TempDir(), "compactor.prom")
	f := &fixture{t: t, env: map[string]string{"COMPACTOR_METRICS_TEXTFILE": textfile, "COMPACTOR_CLAIM_MAX_ROUNDS": "1"}}
	for _, want := range []int{6 + 1, 2, 2} { // The compacted file of each partition is still small.
		r := f.compactor("compact", "--config", config, "-o", "json", "--max-hold", "1ms", "--max-concurrent-file-group-rewrites", "1", "left.events")
		require.Equal(t, 0, r.code, r.stderr)

		var rep struct {
			Tables []struct {
				Steps []struct {
					Left *int `json:"small_files_left"`
				}
			}
		}
		requireValidReport(t, r.stdout)
		require.NoError(t, json.Unmarshal([]byte(r.stdout), &rep))
		require.Equal(t, want, *rep.Tables[0].Steps[0].Left)

		content, err := os.ReadFile(textfile)
		require.NoError(t, err)
		require.Contains(t, string(content), fmt.Sprintf("\ncompactor_small_files_left %d\n", want))

		var doc inspect.Report
		require.NoError(t, json.Unmarshal([]byte(f.compactor("inspect", "--config", config, "-o", "json", "left.events").stdout), &doc))
		require.Equal(t, int64(want), doc.Tables[0].Data.SmallFiles)
	}
}

// A step that cannot run is reported as failing, not as having nothing to do. A step that does not
// apply to the table would not fail a run.
func TestInspect_ReportsFailingSteps(t *testing.T) {
	t.Parallel()
	config, cat := newEmbeddedCatalog(t)
	ctx := storetest.Context(t.Context(), cat.Store())
	ident := table.Identifier{"left", "events"}
	tabletest.Create(ctx, t, cat.Client(), ident, tabletest.Schema())
	tbl, err := cat.LoadTable(t.Context(), ident)
	require.NoError(t, err)
	tabletest.AppendFilesInOneCommit(t, tbl, 6, 1)
	_, _, err = cat.CommitTable(t.Context(), ident, nil, []table.Update{table.NewSetPropertiesUpdate(iceberg.Properties{
		"compactor.compact.target-file-size": "3M", "gc.enabled": "false", "compactor.expire.enabled": "true", "compactor.orphans.enabled": "true",
	})})
	require.NoError(t, err)

	f := &fixture{t: t}
	var doc inspect.Report
	require.NoError(t, json.Unmarshal([]byte(f.compactor("inspect", "--config", config, "-o", "json", "left.events").stdout), &doc))

	fails := map[string]bool{}
	for _, s := range doc.Tables[0].Steps {
		require.False(t, s.Due && s.Fails)
		require.NotContains(t, s.Reason, "\n")
		fails[s.Step] = s.Fails
	}
	require.Equal(t, map[string]bool{"compact": true, "manifests": false, "statistics": false, "expire": false, "orphans": false}, fails)
	require.Contains(t, f.compactor("inspect", "--config", config, "left.events").stdout, "would fail: ")
}
