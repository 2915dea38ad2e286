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
			{unsafeName + strings.Repeat("x", 300), 1000, 2 << 30, 900, 1 << 30}, {"p=b", 10, 1000, 0, 0},
		}},
		Deletes:   Deletes{PositionFiles: 1, Vectors: 2, EqualityFiles: 3, Rows: 4, Ratio: 0.1234},
		Snapshots: Snapshots{Count: 3, Oldest: &at, Newest: &at, Ages: []AgeBucket{{"1h", 1}, {"", 2}}, Refs: []Ref{{unsafeName, "tag", id, &at}, {"gone", "branch", 5, nil}}},
		Manifests: Manifests{Count: 9, DeleteCount: 2, Bytes: 12345, Small: 8, Target: 8 << 20, Corrupt: 1, Worst: []CorruptManifest{{unsafeName, unsafeName}}}, Metadata: MetadataFile{Location: unsafeName, Previous: 4},
		Sort: Sort{OrderID: 2, Order: unsafeName, SortedFiles: 11}, Compaction: CompactionEstimate{100, 10, 120, 30},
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

// On narrow terminals, only the table name and the most important columns are shown.
func TestWriteRanking_DropsColumns(t *testing.T) {
	t.Parallel()
	small, big := Health{Table: "ns.small"}, Health{Table: "ns.big", Data: Data{SmallBytes: 5 << 30}, Steps: []StepPrediction{{Step: "compact", Due: true}}}
	big.Orphans = &Orphans{Files: 12}
	show := func(width int) []string {
		var b bytes.Buffer
		require.NoError(t, WriteRanking(&b, []Health{small, big}, TextOptions{Width: width}))
		return strings.Split(strings.TrimSpace(b.String()), "\n")
	}

	all := show(0)
	require.Equal(t, strings.Fields("TABLE FILES SMALL SMALL BYTES DELETED SNAPSHOTS MANIFESTS ORPHANS DUE"), strings.Fields(all[0]))
	require.Equal(t, strings.Fields("ns.big 0 0 5.0 GiB 0.0 % 0 0 12 compact"), strings.Fields(all[1]), "tables are sorted by bytes in small files")
	require.Equal(t, strings.Fields("ns.small 0 0 0 B 0.0 % 0 0 ? -"), strings.Fields(all[2]))
	require.Equal(t, strings.Fields("TABLE SMALL BYTES DUE"), strings.Fields(show(32)[0]))
	require.Equal(t, strings.Fields("TABLE SMALL BYTES"), strings.Fields(show(25)[0]))
}

// limitedWriter fails with errFull once its capacity is exceeded.
type limitedWriter struct{ capacity int }

var errFull = errors.New("full")

func (w *limitedWriter) Write(p []byte) (int, error) {
	if w.capacity -= len(p); w.capacity < 0 {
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
		require.Contains(t, html, `<data data-field="`+path+`" value="`+value+`">`)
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

	require.Contains(t, b.String(), "3 (by age: 1 newer than 1h, 2 older)")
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
