package report

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/inspect"
	"compactor/internal/report/layout"
	"compactor/internal/result"
)

// unsafeName is a name that contains terminal escape sequences and HTML markup.
const unsafeName = "a\x1b[31m\n<script>alert(1)</script>&\"'\u202e"

func sampleHealth() inspect.Health {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	id := int64(8123456789012345678)
	return inspect.Health{
		Table: "s." + unsafeName, Location: "s3://b/" + unsafeName, FormatVersion: 2, SnapshotID: &id, TargetFileSize: 512 << 20, MinFileSize: 384 << 20,
		Data:  inspect.Data{Files: 1234567, Bytes: 1 << 40, Rows: 1 << 50, SmallFiles: 1234000, SmallBytes: 1 << 39, LargeFiles: 3},
		Sizes: []inspect.SizeBucket{{To: 1 << 20, Files: 1000000, Bytes: 1 << 30}, {From: 1 << 20, To: 8 << 20, Files: 1, Bytes: 1 << 20}, {From: 8 << 20}},
		Partitions: inspect.Partitions{Count: 2, UnattributedFiles: 7, Worst: []inspect.Partition{
			{Name: unsafeName + strings.Repeat("x", 300), Files: 1000, Bytes: 2 << 30, SmallFiles: 900, SmallBytes: 1 << 30, ScanCost: 1}, {Name: "p=b", Files: 10, Bytes: 1000, ScanCost: 1},
		}},
		Deletes:   inspect.Deletes{PositionFiles: 1, Vectors: 2, EqualityFiles: 3, Rows: 4, Ratio: 0.1234},
		Snapshots: inspect.Snapshots{Count: 3, Oldest: &at, Newest: &at, Ages: []inspect.AgeBucket{{Under: "1h", Snapshots: 1}, {Snapshots: 2}}, Refs: []inspect.Ref{{Name: unsafeName, Type: "tag", SnapshotID: id, At: &at}, {Name: "gone", Type: "branch", SnapshotID: 5}}},
		Manifests: inspect.Manifests{Count: 9, DeleteCount: 2, Bytes: 12345, Small: 8, Target: 8 << 20, Corrupt: 1, Worst: []inspect.CorruptManifest{{Manifest: unsafeName, Reason: unsafeName}}}, Metadata: inspect.MetadataFile{Location: unsafeName, Previous: 4},
		Sort: inspect.Sort{OrderID: 2, Order: unsafeName, SortedFiles: 11}, Compaction: inspect.CompactionEstimate{FilesBefore: 100, FilesAfter: 10, RequestsBefore: 120, RequestsAfter: 30, Bytes: 1 << 30, Benefit: 0.08},
		Storage: inspect.Storage{Live: 1 << 40, Retained: 30, Reclaimable: 5, Holders: []inspect.Holder{{Kind: "tag", Name: unsafeName, Bytes: 20}, {Kind: "trash", Bytes: 10}}, Reason: unsafeName},
		Notes:   []string{unsafeName}, History: []inspect.Point{{At: at.Add(-time.Hour), Files: 5, Bytes: 50}, {At: at, Files: 10, Bytes: 100}},
		Orphans: &inspect.Orphans{Files: 1, Bytes: 2, Recent: 3, Age: "3d", Listed: 4, ListedBytes: 5, Reason: unsafeName},
		Steps:   []inspect.StepPrediction{{Step: "compact", Due: true, Reason: unsafeName}, {Step: "expire", Fails: true, Reason: strings.Repeat("word ", 40)}},
	}
}

var inspectedAt = time.Date(2027, 1, 10, 12, 0, 0, 0, time.UTC)

func inspection(o layout.Options, tables ...inspect.Health) string {
	preview := func(flags string) string { return "compactor run" + flags + " --dry-run TABLES" }
	return FormatInspection(inspect.Report{At: inspectedAt, Tables: tables}, preview, o)
}

// ordersTable returns a table with the given steps, and with idle ones.
func ordersTable(name string, steps ...inspect.StepPrediction) inspect.Health {
	return inspect.Health{
		Table: name, Data: inspect.Data{Files: 500, SmallFiles: 500, Bytes: 3 << 20, Rows: 197_938}, Storage: inspect.Storage{Live: 3 << 20},
		Sizes:      []inspect.SizeBucket{{To: 1 << 20, Files: 500}, {From: 1 << 20}},
		Compaction: inspect.CompactionEstimate{FilesBefore: 500, FilesAfter: 500},
		Partitions: inspect.Partitions{Count: 3, Worst: []inspect.Partition{{Name: "p=a", Files: 200, SmallFiles: 200}}},
		Snapshots:  inspect.Snapshots{Count: 21, Oldest: new(inspectedAt.AddDate(0, 0, -9))},
		Steps:      append(steps, inspect.StepPrediction{Step: result.StepManifests, Reason: "too few small manifests"}),
	}
}

var (
	dueCompaction = inspect.StepPrediction{Step: result.StepCompact, Due: true, Reason: "would rewrite 500 data files"}
	dueDrop       = inspect.StepPrediction{Step: result.StepTTL, Due: true, Reason: "would drop", Dropped: result.Dropped{Partitions: 2, Files: 4, Rows: 38_552}}
	failingStep   = inspect.StepPrediction{Step: result.StepCompact, Fails: true, Reason: "a manifest is missing: run compactor check"}
)

func TestFormatInspection_LeadsWithTheVerdict(t *testing.T) {
	const inventory = `  data       500 files, 3.0 MiB, 197,938 rows, 3 partitions
  history    21 snapshots, the oldest 9 days old
  storage    3.0 MiB live, 0 B retained, 0 B reclaimable
  integrity  not checked; use compactor check
`
	assert.Equal(t, "db.t: healthy\n"+inventory, inspection(layout.Options{}, ordersTable("db.t")))

	expiration := inspect.StepPrediction{Step: result.StepExpire, Disabled: true, IfEnabled: WouldExpire(20, 2048)}
	assert.Equal(t, `db.t: maintenance is due
  preview    compactor run --expire --dry-run TABLES
  compact    would rewrite 500 data files
  expire     would remove 20 snapshots, and free 2.0 KiB

`+inventory, inspection(layout.Options{}, ordersTable("db.t", dueCompaction, expiration)))

	assert.Equal(t, "db.t: a person must act\n  ttl      would drop\n  compact  would fail: a manifest is missing: run compactor check\n",
		inspection(layout.Options{}, ordersTable("db.t", dueDrop, failingStep)))

	verbose := inspection(layout.Options{Verbose: true}, ordersTable("db.t"))
	for _, detail := range []string{"too few small manifests", "p=a: 200 of 200 files small", "█ 500 files"} {
		assert.Contains(t, verbose, detail)
	}
}

func TestHealthVerdict_IsTheMostUrgentOfTheSteps(t *testing.T) {
	for want, step := range map[verdict]inspect.StepPrediction{
		mustAct: {IsOverdue: true}, due: {IfEnabled: "would"}, waiting: {Postponed: "drop the branch"}, healthy: {IsSkipped: true},
	} {
		assert.Equal(t, want, healthVerdict(ordersTable("db.t", step)))
	}
	assert.Equal(t, disabled, healthVerdict(inspect.Health{Disabled: true}))
	assert.Equal(t, disabled, healthVerdict(ordersTable("db.t", inspect.StepPrediction{Step: result.StepCompact, Disabled: true})))
	assert.Equal(t, waiting, healthVerdict(inspect.Health{Disabled: true, Steps: []inspect.StepPrediction{{NeglectedFiles: 200}}}))
}

func TestFormatInspection_ColorsByMeaning(t *testing.T) {
	colored := func(steps ...inspect.StepPrediction) string {
		return inspection(layout.Options{Color: true}, ordersTable("db.t", steps...))
	}
	assert.Contains(t, colored(), "\x1b[32mhealthy\x1b[0m")
	assert.NotContains(t, colored(), "\x1b[33m")
	assert.Contains(t, colored(dueCompaction, dueDrop), "\x1b[33mcompact\x1b[0m")
	assert.Contains(t, colored(dueCompaction, dueDrop), "\x1b[1;35mttl\x1b[0m")
	assert.Contains(t, colored(failingStep), "\x1b[1;31mwould fail\x1b[0m")
}

func TestFormatInspection_StaysShortForALargeLake(t *testing.T) {
	var tables []inspect.Health
	for i := range 2000 {
		h := ordersTable(fmt.Sprintf("db.t%04d", i))
		switch {
		case i < 7:
			h.Notes = []string{fmt.Sprintf("%d partitions hold only 1.%d KiB each", 30+i, i)}
		case i < 10:
			h = ordersTable(h.Table, failingStep)
		case i < 500:
			h = ordersTable(h.Table, dueCompaction)
		case i == 1999:
			h = ordersTable(h.Table, dueDrop)
		}
		tables = append(tables, h)
	}

	text := inspection(layout.Options{}, tables...)
	assert.LessOrEqual(t, strings.Count(text, "\n"), 40, text)
	assert.Equal(t, 1, strings.Count(text, "partitions hold only"), text)
	assert.Regexp(t, `(?m)^db.t1999 +ttl `, text, "a drop is never folded")
	assert.Contains(t, text, "ttl would drop 2 partitions (38,552 rows")
	assert.True(t, strings.HasSuffix(text, `db.t0007, db.t0008, db.t0009: a person must act
  compact  would fail: a manifest is missing: run compactor check
2,000 tables: a person must act on 3, maintenance is due for 491, 1,506 healthy
`), text)

	assert.Equal(t, 7, strings.Count(inspection(layout.Options{Verbose: true}, tables...), "partitions hold only"))
	assert.Equal(t, "Storage: 6.0 MiB live, 0 B retained, 0 B reclaimable\nNot checked: the integrity of the files; use compactor check\n\n2 tables: 2 healthy\n", inspection(layout.Options{}, tables[600:602]...))
}

// Control characters in names are escaped, and lines fit the terminal width.
func TestFormatInspection_EscapesAndFitsWidth(t *testing.T) {
	unbreakable := regexp.MustCompile(`s3://|alert\(1\)|^s\.|compactor \w+ `)
	for _, width := range []int{0, 20, 30, 45, 80, 200} {
		o := layout.Options{Width: width, Verbose: true}
		text := inspection(o, sampleHealth()) + inspection(o, sampleHealth(), inspect.Health{Table: "empty"}) + inspection(o)

		require.NotContains(t, text, "\x1b")
		require.NotContains(t, text, "\u202e")
		require.Contains(t, text, `a\x1b[31m;`)
		for line := range strings.Lines(text) {
			if n := utf8.RuneCountInString(strings.TrimRight(line, "\n")); width >= 45 && n > width {
				require.Regexp(t, unbreakable, line, "width %d", width)
			}
		}
	}
}

func TestOverview_OrderAndColumns(t *testing.T) {
	idle := inspect.Health{Table: "ns." + strings.Repeat("long", 20), Storage: inspect.Storage{Live: 5 << 30, Reclaimable: 1 << 30}}
	due := inspect.Health{
		Table: "ns.due", Data: inspect.Data{Files: 120}, ScanCost: 2.84, Compaction: inspect.CompactionEstimate{FilesAfter: 1, Bytes: 1 << 20, Benefit: 1.8},
		Orphans: &inspect.Orphans{Files: 12}, Steps: []inspect.StepPrediction{dueCompaction},
	}
	show := func(width int) []string {
		return strings.Split(inspection(layout.Options{Width: width, Verbose: true}, inspect.Health{Table: "ns.empty"}, idle, due), "\n")
	}

	all := show(0)
	require.Equal(t, strings.Fields("TABLE DUE DATA FILES LIVE RETAINED RECLAIMABLE SCAN VS. FRESH DELETED SNAPSHOTS MANIFESTS ORPHANS"), strings.Fields(all[0]))
	require.Equal(t, strings.Fields("ns.due compact 120 → 1 0 B 0 B 0 B ~2.8x 0.0% 0 0 12"), strings.Fields(all[1]))
	require.Equal(t, idle.Table, strings.Fields(all[2])[0])
	require.Contains(t, all, "Storage: 5.0 GiB live, 0 B retained, 1.0 GiB reclaimable")
	require.Contains(t, all, "Total: compaction would rewrite 1.0 MiB and leave about 1 of 120 data files")

	require.Equal(t, strings.Fields("TABLE DUE DATA FILES LIVE RECLAIMABLE ORPHANS"), strings.Fields(show(80)[0]), "a long name takes no room")
	require.Equal(t, idle.Table, show(80)[2])
	require.Equal(t, strings.Fields("TABLE ORPHANS"), strings.Fields(show(30)[0]))
}

func TestOverview_ShowsEachWaitOnce(t *testing.T) {
	waiting := inspect.Health{Table: "ns.wap", Steps: []inspect.StepPrediction{{Step: "compact", Postponed: "drop the branch"}, {Step: "manifests", Postponed: "drop the branch"}}}
	text := inspection(layout.Options{}, waiting, inspect.Health{Table: "ns.idle"})

	require.Contains(t, text, "compact postponed, manifests postponed")
	require.Equal(t, 1, strings.Count(text, "drop the branch"))
	require.Contains(t, text, "Postponed: ns.wap: drop the branch\n")
	require.Contains(t, text, "maintenance is held up for 1")
}

func TestOverview_NamesBrokenTable(t *testing.T) {
	text := inspection(layout.Options{},
		inspect.Health{Table: "ns.broken", Orphans: &inspect.Orphans{Reason: "a live file is missing"}},
		inspect.Health{Table: "ns.kept", Orphans: &inspect.Orphans{Reason: "gc.enabled is false", Limitation: "gc-disabled"}})
	require.Contains(t, text, "ns.broken: the orphans are unknown: a live file is missing")
	require.NotContains(t, text, "ns.kept:")
}

func TestInventory_SnapshotAgesAndEstimate(t *testing.T) {
	text := inspection(layout.Options{Verbose: true}, sampleHealth())
	require.Contains(t, text, "under 1h: 1, over 1h: 2")
	require.Regexp(t, `if compacted +files: 100 -> ~10`, text)
}

func TestFormatInspection_AdvisesConversionOnlyInNotes(t *testing.T) {
	for _, notes := range [][]string{nil, {"use --rewrite-deletes"}} {
		h := inspect.Health{Deletes: inspect.Deletes{EqualityFiles: 5}, Steps: []inspect.StepPrediction{{Step: "compact", Notes: notes}}}
		require.Equal(t, notes != nil, strings.Contains(inspection(layout.Options{}, h), "--rewrite-deletes"))
	}
}
