package expire

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/property"
	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

// snapshotsAt builds table metadata with snapshots 1..n, one day apart and ending at now. Each
// snapshot's parent is the previous snapshot unless parents overrides it.
func snapshotsAt(t *testing.T, now time.Time, n int, parents map[int64]int64, refs map[string]table.SnapshotRef, props iceberg.Properties) table.Metadata { //nolint:revive // Positional arguments keep each call on one line.
	t.Helper()
	meta, err := table.NewMetadata(tabletest.Schema(), iceberg.UnpartitionedSpec, table.UnsortedSortOrder, "file:///t", props)
	require.NoError(t, err)
	b, err := table.MetadataBuilderFromBase(meta, "")
	require.NoError(t, err)

	schema := 0
	for id := int64(1); id <= int64(n); id++ {
		s := &table.Snapshot{
			SnapshotID: id, SequenceNumber: id, ManifestList: fmt.Sprintf("file:///t/metadata/snap-%d.avro", id), SchemaID: &schema,
			TimestampMs: now.Add(-time.Duration(int64(n)-id) * 24 * time.Hour).UnixMilli(),
			Summary:     &table.Summary{Operation: table.OpAppend, Properties: iceberg.Properties{}},
		}
		parent, set := parents[id]
		if !set {
			parent = id - 1
		}
		if parent > 0 {
			s.ParentSnapshotID = &parent
		}
		require.NoError(t, b.AddSnapshot(s))
	}
	// Set main last, because iceberg-go takes the table's last update time from it.
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(refs)), func(n string) bool { return n == table.MainBranch })
	for _, refName := range append(names, table.MainBranch) {
		r := refs[refName]
		require.NoError(t, table.NewSetSnapshotRefUpdate(refName, r.SnapshotID, r.SnapshotRefType,
			valueOf(r.MaxRefAgeMs), valueOf(r.MaxSnapshotAgeMs), valueOf(r.MinSnapshotsToKeep)).Apply(b))
	}

	out, err := b.Build()
	require.NoError(t, err)
	return out
}

func valueOf[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

const day = 24 * time.Hour

func TestPlanExpiration_RetentionRules(t *testing.T) {
	t.Parallel()
	now := time.Now().Add(30 * day) // A table rejects snapshots that predate its creation.
	branch := func(id int64) table.SnapshotRef {
		return table.SnapshotRef{SnapshotID: id, SnapshotRefType: table.BranchRef}
	}
	tag := func(id int64) table.SnapshotRef {
		return table.SnapshotRef{SnapshotID: id, SnapshotRefType: table.TagRef}
	}
	ms := func(d time.Duration) *int64 { return new(d.Milliseconds()) }
	main := map[string]table.SnapshotRef{"main": branch(8)}
	with := func(more map[string]table.SnapshotRef) map[string]table.SnapshotRef {
		all := maps.Clone(main)
		maps.Copy(all, more)
		return all
	}

	for name, c := range map[string]struct {
		parents map[int64]int64
		refs    map[string]table.SnapshotRef
		props   iceberg.Properties
		o       Options
		expired []int64
		removed []string
	}{
		"by age":                       {refs: main, o: Options{OlderThan: 3 * day}, expired: []int64{1, 2, 3, 4}},
		"everything but the head":      {refs: main, o: Options{}, expired: []int64{1, 2, 3, 4, 5, 6, 7}},
		"retain last":                  {refs: main, o: Options{RetainLast: 3}, expired: []int64{1, 2, 3, 4, 5}},
		"all snapshots are recent":     {refs: main, o: Options{OlderThan: 30 * day, RetainLast: 1}},
		"a tag keeps its snapshot":     {refs: with(map[string]table.SnapshotRef{"v1": tag(2)}), expired: []int64{1, 3, 4, 5, 6, 7}},
		"a branch keeps its head":      {refs: with(map[string]table.SnapshotRef{"audit": branch(4)}), expired: []int64{1, 2, 3, 5, 6, 7}},
		"branch minimum count":         {refs: with(map[string]table.SnapshotRef{"audit": {SnapshotID: 4, SnapshotRefType: table.BranchRef, MinSnapshotsToKeep: new(2)}}), expired: []int64{1, 2, 5, 6, 7}},
		"branch maximum age":           {refs: with(map[string]table.SnapshotRef{"audit": {SnapshotID: 4, SnapshotRefType: table.BranchRef, MaxSnapshotAgeMs: ms(6 * day)}}), expired: []int64{1, 5, 6, 7}},
		"main overrides OlderThan":     {refs: map[string]table.SnapshotRef{"main": {SnapshotID: 8, SnapshotRefType: table.BranchRef, MaxSnapshotAgeMs: ms(2 * day)}}, o: Options{OlderThan: 30 * day}, expired: []int64{1, 2, 3, 4, 5}},
		"main overrides RetainLast":    {refs: map[string]table.SnapshotRef{"main": {SnapshotID: 8, SnapshotRefType: table.BranchRef, MinSnapshotsToKeep: new(4)}}, o: Options{RetainLast: 1}, expired: []int64{1, 2, 3, 4}},
		"ref above its maximum age":    {refs: with(map[string]table.SnapshotRef{"v1": {SnapshotID: 2, SnapshotRefType: table.TagRef, MaxRefAgeMs: ms(5 * day)}}), expired: []int64{1, 2, 3, 4, 5, 6, 7}, removed: []string{"v1"}},
		"ref below its maximum age":    {refs: with(map[string]table.SnapshotRef{"v1": {SnapshotID: 2, SnapshotRefType: table.TagRef, MaxRefAgeMs: ms(7 * day)}}), expired: []int64{1, 3, 4, 5, 6, 7}},
		"table-level maximum ref age":  {refs: with(map[string]table.SnapshotRef{"v1": tag(2), "audit": branch(7)}), props: iceberg.Properties{table.MaxRefAgeMsKey: "259200000"}, expired: []int64{1, 2, 3, 4, 5, 6}, removed: []string{"v1"}},
		"main never expires":           {refs: map[string]table.SnapshotRef{"main": {SnapshotID: 3, SnapshotRefType: table.BranchRef, MaxRefAgeMs: ms(day)}}, o: Options{}, expired: []int64{1, 2, 4, 5, 6, 7}},
		"recent unreferenced snapshot": {refs: map[string]table.SnapshotRef{"main": branch(4)}, o: Options{OlderThan: 2 * day}, expired: []int64{1, 2, 3, 5}},
		"branch retention does not apply to a sibling snapshot": {
			parents: map[int64]int64{7: 5, 8: 6}, refs: map[string]table.SnapshotRef{"main": {SnapshotID: 8, SnapshotRefType: table.BranchRef, MaxSnapshotAgeMs: ms(time.Millisecond)}},
			o: Options{OlderThan: 30 * day}, expired: []int64{1, 2, 3, 4, 5}, // 6 was the head at the cutoff.
		},
		"by a fixed time": {refs: main, o: Options{Cutoff: now.Add(-3 * day)}, expired: []int64{1, 2, 3, 4}},
		"explicit IDs":    {refs: main, o: Options{SnapshotIDs: []int64{3, 2, 3}}, expired: []int64{2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			meta := snapshotsAt(t, now, 8, c.parents, c.refs, c.props)
			plan, err := planExpiration(meta, c.o, now)
			require.NoError(t, err)
			require.Equal(t, c.expired, append([]int64(nil), plan.ids()...))
			require.Equal(t, c.removed, plan.refs)
		})
	}
}

func TestPlanExpiration_InvalidInput(t *testing.T) {
	t.Parallel()
	now := time.Now().Add(30 * day)
	refs := map[string]table.SnapshotRef{
		"main": {SnapshotID: 3, SnapshotRefType: table.BranchRef}, "v1": {SnapshotID: 1, SnapshotRefType: table.TagRef},
	}

	for name, c := range map[string]struct {
		o       Options
		props   iceberg.Properties
		wantErr string
	}{
		"ID of a tagged snapshot": {o: Options{SnapshotIDs: []int64{1}}, wantErr: "tag v1"},
		"ID of the head":          {o: Options{SnapshotIDs: []int64{3}}, wantErr: "branch main"},
		"unknown ID":              {o: Options{SnapshotIDs: []int64{9}}, wantErr: "not in the table"},
		"others use the files":    {props: iceberg.Properties{table.GCEnabledKey: "false"}, wantErr: table.GCEnabledKey},
		"invalid property":        {props: iceberg.Properties{table.MaxRefAgeMsKey: "a week"}, wantErr: table.MaxRefAgeMsKey},
	} {
		_, err := planExpiration(snapshotsAt(t, now, 3, nil, refs, c.props), c.o, now)
		require.ErrorIs(t, err, outcome.ErrSkipped, name)
		require.ErrorContains(t, err, c.wantErr, name)
	}
}

// The longer retention of main also covers a snapshot that a rollback has left behind.
func TestPlanExpiration_RetainsRolledBackHeadAsLongAsMain(t *testing.T) {
	t.Parallel()
	now := time.Now()
	rollback := timeline{summaries: make([]iceberg.Properties, 2), branches: map[string]int{"main": 1}, log: [][2]int{{1, 10}, {2, 10}, {1, 7}}}
	for mainAge, expires := range map[time.Duration][]int64{6 * day: {2}, 8 * day: nil} {
		rollback.mainAge = mainAge
		plan, err := planExpiration(rollback.metadata(t, now), Options{OlderThan: day}, now)
		require.NoError(t, err)
		require.ElementsMatch(t, expires, plan.ids())
	}
}

// A tag is no branch. Its recent ancestor stays, even behind a snapshot that a slow clock has made look old.
func TestPlanExpiration_RetainsRecentAncestorOfTag(t *testing.T) {
	t.Parallel()
	now := time.Now()
	meta := timeline{summaries: make([]iceberg.Properties, 4), days: []int{10, 1, 10, 10}, branches: map[string]int{"main": 1}}.metadata(t, now)
	tagged := withUpdates(t, table.New(table.Identifier{"n", "t"}, meta, "", nil, nil), table.NewSetSnapshotRefUpdate("v1", 4, table.TagRef, 0, 0, 0))

	plan, err := planExpiration(tagged.Metadata(), Options{OlderThan: 5 * day}, now)
	require.NoError(t, err)
	require.Equal(t, []int64{3}, plan.ids())
}

// Publishing a branch fast-forwards main, which fails if a snapshot after the head of main has expired.
func TestPlanExpiration_RetainsUnpublishedCommits(t *testing.T) {
	t.Parallel()
	own := iceberg.Properties{history.KeyRunID: "r", history.KeyRound: "1"}
	branch := timeline{summaries: []iceberg.Properties{nil, own, own, nil, nil}, branches: map[string]int{"main": 1, "audit": 5}}
	branch.requireExpires(t, 0, []int64{2, 3, 4})

	branch.properties = iceberg.Properties{property.WAPEnabledKey: "true"}
	plan, err := planExpiration(branch.metadata(t, time.Now()), Options{}, time.Now())
	require.NoError(t, err)
	require.Equal(t, []int64{4}, plan.ids())
}

// A walk that does not end makes this test time out.
func TestAncestry_EndsInCycle(t *testing.T) {
	t.Parallel()
	now, rewritten := time.Now(), iceberg.Properties{"operation": "replace", "total-records": "1"}
	meta := timeline{
		summaries: slices.Repeat([]iceberg.Properties{rewritten}, 5),
		parents:   map[int]int{1: 3, 4: 5}, branches: map[string]int{"main": 3, "staged": 5},
	}.metadata(t, now)

	plan, err := planExpiration(meta, Options{RetainLast: 2}, now)
	require.NoError(t, err)
	require.Equal(t, []int64{1}, plan.ids())

	ancestors := 0
	for range history.RowPreservingAncestry(meta, meta.CurrentSnapshot()) {
		ancestors++
	}
	require.Equal(t, 3, ancestors)
	require.False(t, history.StatisticsAreCurrent(meta, table.StatisticsFile{SnapshotID: 5}, meta.CurrentSnapshot()))
}
