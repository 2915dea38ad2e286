package inspect

import (
	"bytes"
	"encoding/json"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"compactor/internal/textfmt"
)

// unsafeName is a name that contains terminal escape sequences and HTML markup.
const unsafeName = "a\x1b[31m\n<script>alert(1)</script>&\"'\u202e"

func sampleHealth() Health {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	id := int64(8123456789012345678)
	return Health{
		Table: "s." + unsafeName, Location: "s3://b/" + unsafeName, FormatVersion: 2, SnapshotID: &id, TargetFileSize: 512 << 20, MinFileSize: 384 << 20,
		Data:  Data{Files: 1234567, Bytes: 1 << 40, Rows: 1 << 50, SmallFiles: 1234000, SmallBytes: 1 << 39, LargeFiles: 3},
		Sizes: []SizeBucket{{0, 1 << 20, 1000000, 1 << 30}, {1 << 20, 8 << 20, 1, 1 << 20}, {8 << 20, 0, 0, 0}},
		Partitions: Partitions{Count: 2, UnattributedFiles: 7, Worst: []Partition{
			{unsafeName + strings.Repeat("x", 300), 1000, 2 << 30, 900, 1 << 30, 1}, {"p=b", 10, 1000, 0, 0, 1},
		}},
		Deletes:   Deletes{PositionFiles: 1, Vectors: 2, EqualityFiles: 3, Rows: 4, Ratio: 0.1234},
		Snapshots: Snapshots{Count: 3, Oldest: &at, Newest: &at, Ages: []AgeBucket{{"1h", 1}, {"", 2}}, Refs: []Ref{{unsafeName, "tag", id, &at}, {"gone", "branch", 5, nil}}},
		Manifests: Manifests{Count: 9, DeleteCount: 2, Bytes: 12345, Small: 8, Target: 8 << 20, Corrupt: 1, Worst: []CorruptManifest{{unsafeName, unsafeName}}}, Metadata: MetadataFile{Location: unsafeName, Previous: 4},
		Sort: Sort{OrderID: 2, Order: unsafeName, SortedFiles: 11}, Compaction: CompactionEstimate{100, 10, 120, 30, 1 << 30, false, 0.08},
		Storage: Storage{Live: 1 << 40, Retained: 30, Reclaimable: 5, Holders: []Holder{{"tag", unsafeName, 20}, {"trash", "", 10}}, Reason: unsafeName},
		Notes:   []string{unsafeName}, History: []Point{{at.Add(-time.Hour), 5, 50}, {at, 10, 100}},
		Orphans: &Orphans{Files: 1, Bytes: 2, Recent: 3, Age: "3d", Listed: 4, ListedBytes: 5, Reason: unsafeName},
		Steps:   []StepPrediction{{Step: "compact", Due: true, Reason: unsafeName}, {Step: "expire", Fails: true, Reason: strings.Repeat("word ", 40)}},
	}
}

// Control characters in names are escaped, and lines fit the terminal width.
func TestWriteText_EscapesAndFitsWidth(t *testing.T) {
	t.Parallel()
	unbreakable := regexp.MustCompile(`s3://|alert\(1\)|^s\.`)
	for _, o := range []TextOptions{{}, {Width: 20}, {Width: 30, Plain: true}, {Width: 45}, {Width: 80}, {Width: 200}} {
		var b bytes.Buffer
		require.NoError(t, sampleHealth().WriteText(&b, o))
		for _, h := range [][]Health{{sampleHealth(), {Table: "empty"}}, {}} {
			require.NoError(t, WriteRanking(&b, h, o))
		}

		require.NotContains(t, b.String(), "\x1b")
		require.NotContains(t, b.String(), "\u202e")
		require.Contains(t, b.String(), `a\x1b[31m\n<script>`)
		for line := range strings.Lines(b.String()) {
			if n := utf8.RuneCountInString(strings.TrimRight(line, "\n")); o.Width >= 36 && n > o.Width {
				require.Regexp(t, unbreakable, line, "width %d", o.Width)
			}
		}
	}
}

func TestTextLayout_BarsAndWrapping(t *testing.T) {
	t.Parallel()
	s := textLayout{}
	require.Equal(t, "", s.renderBar(0, 40))
	require.Equal(t, "▏", s.renderBar(1e-9, 40), "any nonzero value is visible")
	require.Equal(t, strings.Repeat("█", 40), s.renderBar(1, 40))
	require.Equal(t, strings.Repeat("█", 40), s.renderBar(2, 40))
	require.Equal(t, "█████▌", s.renderBar(0.55, 10))

	s.opts.Plain = true
	require.Equal(t, "#####", s.renderBar(0.55, 10))
	require.Equal(t, "#", s.renderBar(1e-9, 10))

	require.Equal(t, "ab…yz", elide("abcdefuvwxyz", 5))
	require.Equal(t, []string{"one two", "three", "four"}, textfmt.Wrap("one  two three four", 7))
	require.Equal(t, []string{"unbreakably", "x"}, textfmt.Wrap("unbreakably x", 4))
}

func TestWriteRanking_OrderAndColumns(t *testing.T) {
	t.Parallel()
	idle := Health{Table: "ns." + strings.Repeat("long", 20), Storage: Storage{Live: 5 << 30, Reclaimable: 1 << 30}}
	due := Health{
		Table: "ns.due", Data: Data{Files: 120}, ScanCost: 2.84, Compaction: CompactionEstimate{FilesAfter: 1, Bytes: 1 << 20, Benefit: 1.8},
		Orphans: &Orphans{Files: 12}, Steps: []StepPrediction{{Step: "compact", Due: true}},
	}
	show := func(width int) []string {
		var b bytes.Buffer
		require.NoError(t, WriteRanking(&b, []Health{{Table: "ns.empty"}, idle, due}, TextOptions{Width: width}))
		return strings.Split(strings.TrimSpace(b.String()), "\n")
	}

	all := show(0)
	require.Equal(t, strings.Fields("TABLE FILES AFTER LIVE RETAINED RECLAIMABLE SCAN COST DELETED SNAPSHOTS MANIFESTS ORPHANS DUE"), strings.Fields(all[0]))
	require.Equal(t, strings.Fields("ns.due 120 1 0 B 0 B 0 B ~2.8x 0.0 % 0 0 12 compact"), strings.Fields(all[1]))
	require.Equal(t, idle.Table, strings.Fields(all[2])[0])
	require.Equal(t, []string{
		"Scan cost: an estimate, relative to a freshly written table; your engine may gain more or less",
		"Storage: 5.0 GiB live, 0 B retained, 1.0 GiB reclaimable", "Due: 1 of 3 tables; compaction would rewrite 1.0 MiB and leave about 1 of 120 data files",
	}, all[5:])

	require.Equal(t, strings.Fields("TABLE FILES LIVE RETAINED RECLAIMABLE ORPHANS DUE"), strings.Fields(show(80)[0]), "a long name takes no room")
	require.Equal(t, idle.Table, show(80)[2])
	require.Equal(t, strings.Fields("TABLE ORPHANS"), strings.Fields(show(30)[0]))
}

func TestWriteRanking_ShowsEachWaitOnce(t *testing.T) {
	t.Parallel()
	waiting := Health{Table: "ns.wap", Steps: []StepPrediction{{Step: "compact", Postponed: "drop the branch"}, {Step: "manifests", Postponed: "drop the branch"}}}
	var b bytes.Buffer
	require.NoError(t, WriteRanking(&b, []Health{waiting, {Table: "ns.idle"}}, TextOptions{}))

	require.Contains(t, b.String(), "compact postponed, manifests postponed")
	require.Equal(t, 1, strings.Count(b.String(), "ns.wap: postponed: drop the branch\n"))
	require.Contains(t, b.String(), "Postponed: 1 table\n")
}

func TestNewPlots_ScalesTimeAndValues(t *testing.T) {
	t.Parallel()
	at := func(hour int) time.Time { return time.Date(2026, 1, 1, hour, 0, 0, 0, time.UTC) }
	plots := newPlots([]Point{{at(0), 50, 1 << 20}, {at(1), 100, 2 << 20}, {at(2), 1, 1 << 20}})

	require.Equal(t, plot{"Data and delete files", "100", "1", "M0 100H0.00V50.00H45.00V0.00H90.00V99.00H100V100", at(0), at(2)}, plots[0])
	require.Equal(t, []string{"2.0 MiB", "1.0 MiB"}, []string{plots[1].Max, plots[1].Last})
	require.Empty(t, newPlots([]Point{{at(0), 1, 1}}))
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

func TestWrite_ReturnsWriterErrors(t *testing.T) {
	t.Parallel()
	page := Page{Tables: []Health{sampleHealth()}}
	for _, capacity := range []int{0, 1, 3000} {
		require.ErrorIs(t, page.WriteHTML(&limitedWriter{capacity}), errFull)
	}
	require.ErrorIs(t, sampleHealth().WriteText(&limitedWriter{}, TextOptions{}), errFull)
	require.ErrorIs(t, WriteRanking(&limitedWriter{}, []Health{sampleHealth()}, TextOptions{}), errFull)
}

// Every number of the JSON output appears in the page, tagged with its JSON path. Names are
// escaped, and empty tables render too.
func TestWriteHTML_IncludesEveryNumber(t *testing.T) {
	t.Parallel()
	h := sampleHealth()
	var b bytes.Buffer
	require.NoError(t, Page{Version: "v<1>", Tables: []Health{h, {Table: "empty"}}, Failed: []Failure{{unsafeName, unsafeName}}}.WriteHTML(&b))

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
		isShown := !strings.HasPrefix(path, "compaction.requests_per_scan") // It remains only because JSON is stable.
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

func TestWriteText_SnapshotAgesAndEstimate(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	require.NoError(t, sampleHealth().WriteText(&b, TextOptions{Width: 200}))

	require.Contains(t, b.String(), "3 (under 1h: 1, over 1h: 2)")
	require.Regexp(t, `if compacted +files: 100 -> ~10`, b.String())
}

func TestWriteText_AdvisesConversionOnlyInNotes(t *testing.T) {
	for _, notes := range [][]string{nil, {"use --rewrite-deletes"}} {
		var b strings.Builder
		h := Health{Deletes: Deletes{EqualityFiles: 5}, Steps: []StepPrediction{{Step: "compact", Notes: notes}}}
		require.NoError(t, h.WriteText(&b, TextOptions{}))
		require.Equal(t, notes != nil, strings.Contains(b.String(), "--rewrite-deletes"))
	}
}

func TestWriteHTML_DistinguishesFailingSteps(t *testing.T) {
	var b strings.Builder
	require.NoError(t, Page{Tables: []Health{sampleHealth(), {}}}.WriteHTML(&b))
	for _, want := range []string{`"tag due">compact<`, `"tag due">due<`, `"tag fails">expire fails<`, `"tag fails">would fail<`, ".tag.fails {"} {
		require.Contains(t, b.String(), want)
	}
}

func TestWriteRanking_NamesBrokenTable(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	require.NoError(t, WriteRanking(&b, []Health{
		{Table: "ns.broken", Orphans: &Orphans{Reason: "a live file is missing"}},
		{Table: "ns.kept", Orphans: &Orphans{Reason: "gc.enabled is false", Limitation: "gc-disabled"}},
	}, TextOptions{}))
	require.Contains(t, b.String(), "ns.broken: the orphans are unknown: a live file is missing")
	require.NotContains(t, b.String(), "ns.kept:")
}
