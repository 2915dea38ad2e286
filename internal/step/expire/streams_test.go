package expire

import (
	"encoding/json"
	"maps"
	"math"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

// converterKey is how Flink's converter of equality deletes records its position.
const converterKey = "equality-convert-staging-snapshot"

// timeline describes table metadata with snapshots 1..n, each the parent of the next.
type timeline struct {
	summaries  []iceberg.Properties
	days       []int          // Age of each snapshot. Default: 10 days.
	parents    map[int]int    // Overrides the parent of a snapshot.
	branches   map[string]int // By default, main points at snapshot n.
	log        [][2]int       // The snapshot log, as pairs of ID and age in days.
	mainAge    time.Duration  // If not zero, the max-snapshot-age-ms of main.
	v3         bool
	primaryKey []int
	properties iceberg.Properties
}

func (l timeline) metadata(t *testing.T, now time.Time) table.Metadata {
	t.Helper()
	type object = map[string]any
	ago := func(days int) int64 { return now.Add(-time.Duration(days) * day).UnixMilli() }

	var snapshots, log []object
	for i, properties := range l.summaries {
		summary := iceberg.Properties{"operation": "append"}
		maps.Copy(summary, properties)
		s := object{"snapshot-id": i + 1, "sequence-number": i + 1, "timestamp-ms": ago(10), "summary": summary, "manifest-list": "list.avro"}
		if l.days != nil {
			s["timestamp-ms"] = ago(l.days[i])
		}
		if parent, ok := l.parents[i+1]; ok {
			s["parent-snapshot-id"] = parent
		} else if i > 0 {
			s["parent-snapshot-id"] = i
		}
		snapshots = append(snapshots, s)
	}
	for _, entry := range l.log {
		log = append(log, object{"snapshot-id": entry[0], "timestamp-ms": ago(entry[1])})
	}

	heads, refs := map[string]int{"main": len(snapshots)}, object{}
	maps.Copy(heads, l.branches)
	for branch, id := range heads {
		refs[branch] = object{"snapshot-id": id, "type": "branch"}
	}
	if l.mainAge != 0 {
		refs["main"] = object{"snapshot-id": heads["main"], "type": "branch", "max-snapshot-age-ms": l.mainAge.Milliseconds()}
	}

	doc := object{
		"format-version": 2, "table-uuid": "9c12d441-03fe-4693-9a96-a0705ddf69c1", "location": "file:///t",
		"last-sequence-number": len(snapshots), "last-updated-ms": ago(0), "last-column-id": 1, "current-schema-id": 0,
		"schemas": []object{{
			"type": "struct", "schema-id": 0, "identifier-field-ids": l.primaryKey,
			"fields": []object{{"id": 1, "name": "id", "type": "long", "required": true}},
		}},
		"default-spec-id": 0, "last-partition-id": 999, "partition-specs": []object{{"spec-id": 0, "fields": []object{}}},
		"default-sort-order-id": 0, "sort-orders": []object{{"order-id": 0, "fields": []object{}}},
		"current-snapshot-id": heads["main"], "snapshots": snapshots, "snapshot-log": log, "refs": refs,
	}
	if l.properties != nil {
		doc["properties"] = l.properties
	}
	if l.v3 {
		doc["format-version"], doc["next-row-id"] = 3, 0
	}
	data, err := json.Marshal(doc)
	require.NoError(t, err)
	meta, err := table.ParseMetadataBytes(data)
	require.NoError(t, err)
	return meta
}

// requireExpires checks which snapshots expire, and that a second expiration removes nothing more.
func (l timeline) requireExpires(t *testing.T, olderThan time.Duration, want []int64) {
	t.Helper()
	now := time.Now()
	meta := l.metadata(t, now)
	plan, err := planExpiration(meta, Options{OlderThan: olderThan}, now)
	require.NoError(t, err)
	require.ElementsMatch(t, want, plan.ids())

	b, err := table.MetadataBuilderFromBase(meta, "")
	require.NoError(t, err)
	require.NoError(t, b.RemoveSnapshots(want, false))
	meta, err = b.Build()
	require.NoError(t, err)
	plan, err = planExpiration(meta, Options{OlderThan: olderThan}, now)
	require.NoError(t, err)
	require.Empty(t, plan.ids(), "second expiration")
}

func TestPlanExpiration_RetainsStreams(t *testing.T) {
	t.Parallel()
	type list = []iceberg.Properties
	job := func(id string, checkpoint int64) iceberg.Properties {
		return tabletest.FlinkSummary(id, "sink", checkpoint)
	}
	query := func(id string) iceberg.Properties {
		return iceberg.Properties{"spark.sql.streaming.queryId": id, "spark.sql.streaming.epochId": "3"}
	}
	redpanda := iceberg.Properties{"redpanda.commit-metadata": `{"offset":7}`}
	harmless := iceberg.Properties{
		"added-dvs": "1", "total-records": "1", "partitions.day=1": "added-records=1", "trino_query_id": "q", "app-name": "a", history.KeyRunID: "r",
	}

	for name, c := range map[string]struct {
		timeline timeline
		expires  []int64
	}{
		"Flink":                          {timeline{summaries: list{job("a", 1), job("a", 2), nil, nil}}, []int64{1}},
		"two operators":                  {timeline{summaries: list{nil, tabletest.FlinkSummary("a", "x", 2), tabletest.FlinkSummary("a", "y", 2), nil}}, []int64{1}},
		"two jobs":                       {timeline{summaries: list{nil, tabletest.FlinkSummary("a", "x", 2), tabletest.FlinkSummary("b", "y", 3), nil}}, []int64{1}},
		"two connectors":                 {timeline{summaries: list{tabletest.ConnectSummary("a"), tabletest.ConnectSummary("a"), tabletest.ConnectSummary("b"), nil}}, []int64{1}},
		"two Spark queries":              {timeline{summaries: list{query("a"), query("a"), query("b"), nil}}, []int64{1}},
		"Spark batch":                    {timeline{summaries: list{{"spark.app.id": "a"}, nil}}, []int64{1}},
		"finished job":                   {timeline{summaries: list{job("a", 1), job("a", math.MaxInt64), nil}}, []int64{1, 2}},
		"IcebergSink batches":            {timeline{summaries: list{job("a", 1), job("b", 1), job("c", 1), nil}}, []int64{1, 2}},
		"restored job":                   {timeline{summaries: list{job("a", 5), job("b", 6), nil}}, []int64{1}},
		"restored and finished":          {timeline{summaries: list{job("a", 5), job("b", 6), job("b", math.MaxInt64), nil}}, []int64{1, 2, 3}},
		"stateless redeployment":         {timeline{summaries: list{job("a", 5), job("b", 1), job("b", 2), nil}}, []int64{1, 2}},
		"backfills":                      {timeline{summaries: list{nil, job("a", 5), job("b", math.MaxInt64), job("c", 1), nil}}, []int64{1}},
		"concurrent jobs":                {timeline{summaries: list{job("b", 2), job("b", 3), job("a", 2), job("b", 4), nil}}, []int64{1}},
		"one of two restored":            {timeline{summaries: list{nil, job("b", 3), job("a", 2), job("b", 4), job("c", 5)}}, []int64{1}},
		"age limit":                      {timeline{summaries: list{query("a"), query("b"), nil}, days: []int{31, 29, 10}}, []int64{1}},
		"rolled back commit":             {timeline{summaries: list{job("a", 2), job("a", 3), nil}, parents: map[int]int{3: 1}}, []int64{2}},
		"Redpanda":                       {timeline{summaries: list{redpanda, redpanda, nil, nil}}, []int64{1}},
		"unknown key on every commit":    {timeline{summaries: list{redpanda, redpanda, redpanda}}, []int64{1, 2}},
		"two unknown keys":               {timeline{summaries: list{nil, {"a": "1", "b": "1"}, {"b": "2"}, nil}}, []int64{1}},
		"unknown key past the age limit": {timeline{summaries: list{redpanda, nil}, days: []int{31, 10}}, []int64{1}},
		"harmless keys":                  {timeline{summaries: list{harmless, nil}}, []int64{1}},
		"converter": { // Snapshots 2 to 5 are on the staging branch, and 6 replays 3.
			timeline{summaries: list{nil, nil, nil, nil, nil, {converterKey: "3"}, nil}, parents: map[int]int{6: 1}, branches: map[string]int{"staging": 5}},
			[]int64{1, 2},
		},
		"converter whose position has expired": {
			timeline{summaries: list{nil, nil, nil, {converterKey: "99"}}, parents: map[int]int{2: 99, 4: 1}, branches: map[string]int{"staging": 3}},
			[]int64{1},
		},
		"converter followed by another writer": {
			timeline{summaries: list{nil, nil, nil, nil, {converterKey: "3"}, query("a")}, parents: map[int]int{5: 1}, branches: map[string]int{"staging": 4}},
			[]int64{1, 2},
		},
		// Old Flink sinks have no operator ID, like the writers of other engines. Neither replaces the other.
		"Spark, then an old Flink sink": {timeline{summaries: list{nil, query("a"), tabletest.FlinkSummary("b", "", 2), nil}}, []int64{1}},
		"an old Flink sink, then Spark": {timeline{summaries: list{nil, tabletest.FlinkSummary("b", "", 2), query("a"), nil}}, []int64{1}},
		"converter within one branch":   {timeline{summaries: list{nil, nil, nil, {converterKey: "2"}, nil}}, []int64{1}},
		"branch that needs an old snapshot of main leaves no gap": {
			timeline{summaries: list{nil, query("a"), nil, query("a"), nil}, parents: map[int]int{5: 2}, branches: map[string]int{"main": 4, "ingest": 5}},
			[]int64{1},
		},
		"branch": {
			timeline{summaries: list{nil, job("a", 2), nil, job("b", 3)}, parents: map[int]int{4: 1}, branches: map[string]int{"ingest": 3}},
			[]int64{1},
		},
	} {
		t.Run(name, func(t *testing.T) {
			c.timeline.requireExpires(t, 5*day, c.expires)
			c.timeline.requireExpires(t, 0, c.expires)
		})
	}
}

// Job c may have replaced b rather than a. Without its last commit, a would commit its last checkpoint again.
func TestPlanExpiration_RetainsJobThatOutlivedConcurrentJob(t *testing.T) {
	t.Parallel()
	job := func(id string) iceberg.Properties { return tabletest.FlinkSummary(id, "sink", 5) }
	now := time.Now()
	meta := timeline{summaries: []iceberg.Properties{job("a"), job("b"), job("a"), job("c")}, days: []int{32, 31, 10, 10}}.metadata(t, now)
	plan, err := planExpiration(meta, Options{}, now)
	require.NoError(t, err)
	require.ElementsMatch(t, []int64{1, 2}, plan.ids())
}

// Naming a snapshot does not override the needs of a stream.
func TestPlanExpiration_RejectsIDsThatStreamsNeed(t *testing.T) {
	t.Parallel()
	now, job := time.Now(), tabletest.FlinkSummary("a", "sink", 2)
	for name, l := range map[string]timeline{
		"last commit":      {summaries: []iceberg.Properties{job, nil}},
		"complete history": {summaries: []iceberg.Properties{nil, job}, v3: true, primaryKey: []int{1}},
	} {
		_, err := planExpiration(l.metadata(t, now), Options{SnapshotIDs: []int64{1}}, now)
		require.ErrorIs(t, err, outcome.ErrSkipped, name)
	}
}

// The operator cannot declare the key of a streaming sink harmless: it may be a bookmark of a newer release.
func TestPlanExpiration_RetainsKeysOfSinksDeclaredHarmless(t *testing.T) {
	t.Parallel()
	now := time.Now()
	meta := timeline{summaries: []iceberg.Properties{{"team": "a"}, {"flink.position": "7"}, nil}}.metadata(t, now)
	plan, err := planExpiration(meta, Options{HarmlessSummaryKeys: []string{"team", "flink.position"}}, now)
	require.NoError(t, err)
	require.Equal(t, []int64{1}, plan.ids())
}

func TestPlanExpiration_RetainsSnapshotCurrentAtCutoff(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		timeline  timeline
		olderThan time.Duration
		expires   []int64
	}{
		"idle table just compacted":  {timeline{days: []int{7, 6, 0}}, 5 * day, []int64{1}},
		"replaced before the cutoff": {timeline{days: []int{8, 7, 6}}, 5 * day, []int64{1, 2}},
		"zero age":                   {timeline{days: []int{7, 6, 0}}, 0, []int64{1, 2}},
		"zero age and clock skew":    {timeline{days: []int{7, 6, -1}}, 0, []int64{1, 2}},
		"branch":                     {timeline{days: []int{9, 8, 7, 0}, branches: map[string]int{"main": 1, "audit": 4}}, 5 * day, []int64{2}},
		"former head of a branch leaves no gap in main": {
			timeline{days: []int{10, 9, 8, 7, 0}, parents: map[int]int{5: 2}, branches: map[string]int{"main": 4, "audit": 5}}, 5 * day, []int64{1},
		},
		"the head's clock was behind":          {timeline{days: []int{10, 9, 1, 7}}, 5 * day, []int64{1}},
		"a clock that was ahead leaves no gap": {timeline{days: []int{1, 9, 8, 7}}, 5 * day, []int64{1, 2, 3}},
		"rollback": {
			timeline{days: []int{9, 8, 7}, branches: map[string]int{"main": 1}, log: [][2]int{{1, 9}, {2, 8}, {3, 7}, {1, 1}}}, 5 * day, []int64{2},
		},
		"fast-forward leaves no gap": {timeline{days: []int{10, 9, 8, 7}, log: [][2]int{{1, 10}, {2, 9}, {4, 1}}}, 5 * day, []int64{1}},
		"old fast-forward":           {timeline{days: []int{10, 9, 8, 7}, log: [][2]int{{1, 10}, {2, 9}, {4, 6}}}, 5 * day, []int64{1, 2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			c.timeline.summaries = make([]iceberg.Properties, len(c.timeline.days))
			c.timeline.requireExpires(t, c.olderThan, c.expires)
		})
	}
}

func TestPlanExpiration_SkipsFlinkV3Upserts(t *testing.T) {
	t.Parallel()
	type list = []iceberg.Properties
	insert, upsert, batch := tabletest.FlinkSummary("a", "sink", 2), tabletest.FlinkSummary("a", "sink", 1), tabletest.FlinkSummary("a", "sink", math.MaxInt64)
	upsert["added-delete-files"], batch["added-delete-files"] = "1", "1"

	for name, c := range map[string]struct {
		timeline timeline
		expires  []int64
	}{
		"upsert":                     {timeline{v3: true, summaries: list{nil, upsert, insert}}, nil},
		"no update yet":              {timeline{v3: true, summaries: list{nil, insert}, primaryKey: []int{1}}, nil},
		"batch upsert":               {timeline{v3: true, summaries: list{nil, batch}}, nil},
		"branch":                     {timeline{v3: true, summaries: list{nil, nil, upsert}, branches: map[string]int{"main": 1, "ingest": 3}}, nil},
		"format v2":                  {timeline{summaries: list{nil, upsert}}, []int64{1}},
		"deletes of another engine":  {timeline{v3: true, summaries: list{{"added-delete-files": "1"}, insert}}, []int64{1}},
		"successor of a retired job": {timeline{v3: true, summaries: list{tabletest.FlinkSummary("b", "sink", 9), upsert}, days: []int{31, 10}}, nil},
		"retired job":                {timeline{v3: true, summaries: list{upsert, nil}, days: []int{31, 10}}, []int64{1}},
		"history already truncated":  {timeline{v3: true, summaries: list{nil, upsert}, parents: map[int]int{1: 99}}, []int64{1}},
	} {
		t.Run(name, func(t *testing.T) { c.timeline.requireExpires(t, 0, c.expires) })
	}
}
