package expire

import (
	"fmt"
	"maps"
	"math"
	"strconv"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/gc/streams"
	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/writer"
	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

// ours returns the summary of a snapshot of compactor's that has the given operation and repeats bookmarks.
func ours(operation table.Operation, bookmarks iceberg.Properties) iceberg.Properties {
	summary := iceberg.Properties{"operation": string(operation), history.KeyRunID: "run", history.KeyRound: "1"}
	maps.Copy(summary, bookmarks)
	return summary
}

func carrierOf(bookmarks iceberg.Properties) iceberg.Properties {
	summary := ours(table.OpReplace, bookmarks)
	bookmark.MarkCarrier(summary, nil, time.Now())
	return summary
}

// carriedBy lists the bookmarks that a plan carries, as "WRITER on BRANCH".
func carriedBy(plan expirationPlan) (carried []string) {
	for _, carrier := range plan.carriers {
		for _, b := range carrier.Bookmarks() {
			carried = append(carried, b.Writer+" on "+b.Branch)
		}
	}
	return carried
}

func TestPlanExpiration_CarriesBookmarks(t *testing.T) {
	t.Parallel()
	type list = []iceberg.Properties
	type refs = map[string]int
	a, b := tabletest.FlinkSummary("a", "sink", 5), tabletest.FlinkSummary("b", "sink", 5)
	watermark, label := iceberg.Properties{"watermark": "9"}, iceberg.Properties{"ticket": "DATA-1"}
	compaction := ours(table.OpReplace, nil)
	by := func(operation table.Operation) iceberg.Properties {
		return iceberg.Properties{"operation": string(operation)}
	}
	aOnMain, watermarkOnMain := []string{"a on main"}, []string{"watermark on main"}

	for name, c := range map[string]struct {
		timeline timeline // Without days, every snapshot is 35 days old.
		options  Options
		expires  []int64
		carried  []string
	}{
		"a dormant job":                 {timeline: timeline{summaries: list{a, nil}}, expires: []int64{1}, carried: aOnMain},
		"a job behind an overwrite":     {timeline: timeline{summaries: list{a, by(table.OpOverwrite)}}, expires: []int64{1}, carried: aOnMain},
		"a job behind another tool":     {timeline: timeline{summaries: list{a, by(table.OpReplace)}}, expires: []int64{1}, carried: aOnMain},
		"a job at the head":             {timeline: timeline{summaries: list{a, a}}, expires: []int64{1}},
		"a finished job":                {timeline: timeline{summaries: list{tabletest.FlinkSummary("a", "sink", math.MaxInt64), nil}}, expires: []int64{1}},
		"a replaced job":                {timeline: timeline{summaries: list{a, b}, days: []int{8, 8}}, expires: []int64{1}, carried: aOnMain},
		"an idle table":                 {timeline: timeline{summaries: list{a, a, compaction, compaction}}, expires: []int64{1}},
		"the last of two jobs":          {timeline: timeline{summaries: list{a, b, compaction}}, expires: []int64{1}, carried: aOnMain},
		"a job behind a gap":            {timeline: timeline{summaries: list{a, nil, nil}, branches: refs{"backup": 1}}, expires: []int64{2}, carried: aOnMain},
		"a carrier on an idle table":    {timeline: timeline{summaries: list{nil, carrierOf(a), compaction}}, expires: []int64{1}},
		"a carrier retains no history":  {timeline: timeline{summaries: list{carrierOf(a), nil, nil}, days: []int{8, 7, 6}}, expires: []int64{1, 2}, carried: aOnMain},
		"a carrier replaces no job":     {timeline: timeline{summaries: list{b, nil, carrierOf(a), nil}, days: []int{9, 8, 7, 6}}},
		"a carrier is not retain_last":  {timeline: timeline{summaries: list{nil, nil, nil, carrierOf(a)}}, options: Options{RetainLast: 2}, expires: []int64{1}},
		"disabled protection":           {timeline: timeline{summaries: list{a, watermark, nil}}, options: Options{StreamMaxAge: -1}, expires: []int64{1, 2}},
		"disabled protection when idle": {timeline: timeline{summaries: list{a, compaction}}, options: Options{StreamMaxAge: -1}, expires: []int64{1}},
		"an encrypted table":            {timeline: timeline{summaries: list{a, nil}, properties: iceberg.Properties{property.EncryptionKey: "k"}}},

		"a named key":                     {timeline: timeline{summaries: list{watermark, nil}}, expires: []int64{1}, carried: watermarkOnMain},
		"a named key behind a delete":     {timeline: timeline{summaries: list{watermark, by(table.OpDelete), nil}}, expires: []int64{1, 2}},
		"a named key behind an overwrite": {timeline: timeline{summaries: list{watermark, by(table.OpOverwrite)}}, expires: []int64{1}},
		"a named key behind a conversion": {timeline: timeline{summaries: list{watermark, ours(table.OpDelete, nil), nil}}, expires: []int64{1, 2}, carried: watermarkOnMain},
		"a named key in its own overwrite": {
			timeline: timeline{summaries: list{{"operation": "overwrite", "watermark": "9"}, nil}}, expires: []int64{1}, carried: watermarkOnMain,
		},
		"a named key that the head repeats": {timeline: timeline{summaries: list{watermark, ours(table.OpReplace, watermark)}}, expires: []int64{1}},
		"a label":                           {timeline: timeline{summaries: list{label, nil}}, expires: []int64{1}},
		"a copy retains no history":         {timeline: timeline{summaries: list{label, ours(table.OpReplace, label), nil}, days: []int{35, 8, 7}}, expires: []int64{1, 2}},
		"a copy by pkg/rewrite":             {timeline: timeline{summaries: list{label, writer.WithCopies(by(table.OpReplace), label), nil}, days: []int{35, 8, 7}}, expires: []int64{1, 2}},
		"a copy does not hide the original": {timeline: timeline{summaries: list{label, ours(table.OpReplace, label), nil}, days: []int{9, 8, 7}}},
		"a copy serves ClickHouse":          {timeline: timeline{summaries: list{{"clickhouse.refresh-cursor": "7"}, ours(table.OpReplace, iceberg.Properties{"clickhouse.refresh-cursor": "7"})}, days: []int{9, 8}}, expires: []int64{1}},
		"a key that the head has dropped":   {timeline: timeline{summaries: list{nil, label, compaction}}, expires: []int64{1}},
		"a harmless key that it dropped":    {timeline: timeline{summaries: list{label, compaction}}, options: Options{HarmlessSummaryKeys: []string{"ticket"}}, expires: []int64{1}},
		"counts of a merge":                 {timeline: timeline{summaries: list{{"spark.merge-into.num-target-rows-copied": "1"}, nil}, days: []int{8, 7}}, expires: []int64{1}},

		"a branch is ahead":        {timeline: timeline{summaries: list{a, nil, nil}, branches: refs{"main": 2, "audit": 3}}},
		"a branch is two ahead":    {timeline: timeline{summaries: list{a, nil, nil, nil}, days: []int{35, 35, 1, 1}, branches: refs{"main": 2, "audit": 4}}},
		"a snapshot is staged":     {timeline: timeline{summaries: list{a, nil, nil}, days: []int{35, 35, 1}, branches: refs{"main": 2}}},
		"a staged snapshot is old": {timeline: timeline{summaries: list{a, nil, nil}, branches: refs{"main": 2}}, expires: []int64{1, 3}, carried: aOnMain},
		"a level branch":           {timeline: timeline{summaries: list{a, nil}, branches: refs{"backup": 2}}, expires: []int64{1}, carried: aOnMain},
		"a backup branch":          {timeline: timeline{summaries: list{a, nil, nil, nil}, branches: refs{"backup": 2}}, expires: []int64{1, 3}, carried: aOnMain},
		"an idle branch of its own": {
			timeline: timeline{summaries: list{nil, a, nil, nil}, parents: map[int]int{4: 1}, branches: refs{"ingest": 3}}, expires: []int64{1},
		},
		"a busy branch of its own": {
			timeline: timeline{summaries: list{nil, a, b, nil}, days: []int{9, 8, 7, 6}, parents: map[int]int{4: 1}, branches: refs{"ingest": 3}},
			expires:  []int64{1, 2}, carried: []string{"a on ingest"},
		},
		"a busy branch that is never published": {
			timeline: timeline{summaries: list{nil, a, b}, days: []int{9, 8, 7}, branches: refs{"main": 1, "ingest": 3}},
			expires:  []int64{2}, carried: []string{"a on ingest"},
		},
		"a maintained branch is level": {
			timeline: timeline{summaries: list{a, nil}, branches: refs{"audit": 2}}, options: Options{MaintainedBranch: "audit"}, carried: []string{"a on audit"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			if c.timeline.days == nil {
				for range c.timeline.summaries {
					c.timeline.days = append(c.timeline.days, 35)
				}
			}
			c.options.OlderThan = 5 * day
			c.options.BookmarkKeys = []string{"watermark"}
			now := time.Now()
			tbl := table.New(nil, c.timeline.metadata(t, now), "", nil, nil)

			plan, err := planExpiration(tbl.Metadata(), c.options, now)
			require.NoError(t, err)
			require.ElementsMatch(t, c.expires, plan.ids())
			require.ElementsMatch(t, c.carried, carriedBy(plan))

			require.Equal(t, history.IDSet(c.expires), NewForecast(tbl, c.options, now).Expiring)
			require.Equal(t, len(c.expires)+len(c.carried) > 0, IsDue(tbl.Metadata(), c.options, now))
		})
	}
}

// Neither the jobs of another engine nor batch jobs displace a stopped stream.
func TestPlanExpiration_LimitsCarriedJobs(t *testing.T) {
	t.Parallel()
	summaries := []iceberg.Properties{tabletest.ConnectSummary("orders"), tabletest.FlinkSummary("stream", "sink", 5)}
	want := []string{"control-iceberg.connect-orders on main", "stream on main"}
	const batches = 2 * streams.MaxCarriedJobs
	for i := range batches {
		summaries = append(summaries, tabletest.FlinkSummary(strconv.Itoa(i), "sink", 1))
		if batches-i < streams.MaxCarriedJobs {
			want = append(want, fmt.Sprintf("%d on main", i))
		}
	}

	now := time.Now()
	plan, err := planExpiration(timeline{summaries: append(summaries, nil)}.metadata(t, now), Options{StreamMaxAge: day}, now)
	require.NoError(t, err)
	require.ElementsMatch(t, want, carriedBy(plan))
	require.Len(t, plan.carriers, streams.MaxCarriedJobs)
}

func TestPlanExpiration_RejectsIDWhoseBookmarkCannotBeCarried(t *testing.T) {
	t.Parallel()
	now := time.Now()
	l := timeline{summaries: []iceberg.Properties{tabletest.FlinkSummary("a", "sink", 5), nil, nil}, branches: map[string]int{"main": 2, "audit": 3}}
	_, err := planExpiration(l.metadata(t, now), Options{SnapshotIDs: []int64{1}, StreamMaxAge: day}, now)
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.ErrorContains(t, err, "(--stream-max-age) to 0s")
}
