package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestForeignRetention_KeepsSnapshotsInScheduledRuns(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		property, value, key string
		snapshots            int
	}{
		{property: "snapshot.keep.duration", value: "30d", key: "expire.older_than", snapshots: 3},
		{property: "snapshot.keep.min-count", value: "2", key: "expire.retain_last", snapshots: 2},
	} {
		l := newPolicyLake(t, "", false)
		l.add("hr.other")
		l.add("hr.people")
		setProps(t, l.load(), c.property, c.value)

		l.requireQuietRuns()
		require.Equal(t, []int{c.snapshots, 1}, []int{l.snapshotsOf("hr.people"), l.snapshotsOf("hr.other")})

		origin := "table property " + c.property
		require.Regexp(t, c.key+" +"+c.value+" +"+origin, l.compactor("config", "show", "--table", "hr.people", "-c", l.config).stdout)
		require.Contains(t, l.compactor("inspect", "hr.people", "-c", l.config).stdout, origin+" raises "+c.key)
	}
}

func TestForeignRetention_DurationWithoutUnitStopsExpiration(t *testing.T) {
	t.Parallel()
	l := newPolicyLake(t, "", false)
	l.add("hr.other")
	l.add("hr.people")
	setProps(t, l.load(), "snapshot.keep.duration", "30")

	r := l.runAll()
	require.Equal(t, 2, r.code)
	require.Contains(t, r.stdout+r.stderr, "or 30d if OLake did")
	require.Equal(t, []int{1, 3}, []int{l.snapshotsOf("hr.other"), l.snapshotsOf("hr.people")})

	setProps(t, l.load(), "snapshot.keep.duration", "30d")
	l.requireQuietRuns()
	require.Equal(t, 3, l.snapshotsOf("hr.people"))
}
