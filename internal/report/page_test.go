package report

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/inspect"
)

func TestNewPlots_ScalesTimeAndValues(t *testing.T) {
	t.Parallel()
	at := func(hour int) time.Time { return time.Date(2026, 1, 1, hour, 0, 0, 0, time.UTC) }
	plots := newPlots([]inspect.Point{{At: at(0), Files: 50, Bytes: 1 << 20}, {At: at(1), Files: 100, Bytes: 2 << 20}, {At: at(2), Files: 1, Bytes: 1 << 20}})

	require.Equal(t, plot{"Data and delete files", "100", "1", "M0 100H0.00V50.00H45.00V0.00H90.00V99.00H100V100", at(0), at(2)}, plots[0])
	require.Equal(t, []string{"2.0 MiB", "1.0 MiB"}, []string{plots[1].Max, plots[1].Last})
	require.Empty(t, newPlots([]inspect.Point{{At: at(0), Files: 1}}))
}

// limitedWriter fails with errFull once its capacity is exceeded.
type limitedWriter struct{ capacity int }

var errFull = errors.New("full")

func (w *limitedWriter) Write(p []byte) (int, error) {
	w.capacity -= len(p)
	if w.capacity < 0 {
		return 0, errFull
	}
	return len(p), nil
}

func TestWriteHTML_ReturnsWriterErrors(t *testing.T) {
	t.Parallel()
	for _, capacity := range []int{0, 1, 3000} {
		require.ErrorIs(t, WriteHTML(&limitedWriter{capacity}, inspect.Report{Tables: []inspect.Health{sampleHealth()}}), errFull)
	}
}

// Every number of the JSON output appears in the page, tagged with its JSON path. Names are
// escaped, and empty tables render too.
func TestWriteHTML_IncludesEveryNumber(t *testing.T) {
	t.Parallel()
	h := sampleHealth()
	var b bytes.Buffer
	require.NoError(t, WriteHTML(&b, inspect.Report{Version: "v<1>", Tables: []inspect.Health{h, {Table: "empty"}}, Failed: []inspect.Failure{{Table: unsafeName, Error: unsafeName}}}))

	html := b.String()
	require.NotContains(t, html, "<script")
	require.NotContains(t, strings.ToLower(html), "javascript:")
	require.NotContains(t, html, "ZgotmplZ", "html/template rejected a value as unsafe")
	require.NotRegexp(t, `(src|href)="[^#d]`, html, "the page must not reference external resources")

	raw, err := json.Marshal(h)
	require.NoError(t, err)
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.UseNumber()
	var doc any
	require.NoError(t, dec.Decode(&doc))

	n := 0
	walkNumbers("", doc, func(path, value string) {
		n++
		isEmptyBar := strings.HasPrefix(path, "sizes.2.")
		isShown := !isEmptyBar && !strings.HasPrefix(path, "compaction.requests_per_scan") // It remains only because JSON is stable.
		require.Equal(t, isShown, strings.Contains(html, `<data data-field="`+path+`" value="`+value+`">`), path)
	})
	require.Greater(t, n, 50)
}

// walkNumbers calls visit with the dotted path and value of every number in decoded JSON.
func walkNumbers(path string, v any, visit func(path, value string)) {
	switch v := v.(type) {
	case json.Number:
		visit(path[1:], v.String())
	case map[string]any:
		for k, e := range v {
			walkNumbers(path+"."+k, e, visit)
		}
	case []any:
		for i, e := range v {
			walkNumbers(path+"."+string(rune('0'+i)), e, visit)
		}
	}
}

func TestWriteHTML_HasTheVerdictsAndGroupsOfTheText(t *testing.T) {
	var b strings.Builder
	require.NoError(t, WriteHTML(&b, inspect.Report{Tables: []inspect.Health{
		ordersTable("db.a", dueCompaction, dueDrop), ordersTable("db.b", failingStep), ordersTable("db.c", failingStep), ordersTable("db.d"),
	}}))
	for _, want := range []string{
		`4 tables: <span class="act">a person must act on 2</span>, <span class="due">maintenance is due for 1</span>, <span class="done">1 healthy</span>`,
		`<b class="removal">38,552</b>`, `"tag due">compact<`, `"tag removal">ttl<`, `"tag act">would fail<`, "db.b, db.c: a person must act", "1 table without work",
	} {
		require.Contains(t, b.String(), want)
	}
	require.NotContains(t, b.String(), `class="whole" width="0"`)
}
