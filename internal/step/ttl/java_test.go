package ttl_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/step/ttl"
	"compactor/internal/testing/oracle"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// A cutoff at the start of 2020 is a boundary of every transform.
var boundary = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

func TestTTL_RemovesWhatJavaDeletes(t *testing.T) {
	java := oracle.Start(t)
	var cases []javaCase
	for _, timeType := range []string{"date", "timestamp", "timestamptz", "timestamp_ns", "timestamptz_ns"} {
		transforms := []string{"identity", "day", "month", "year", "hour"}
		if timeType == "date" {
			transforms = transforms[:4]
		}
		for _, transform := range transforms {
			for _, isExact := range []bool{true, false} {
				others := slices.DeleteFunc(slices.Clone(transforms), func(other string) bool { return other == transform })
				cases = append(cases, javaCase{int64(len(cases) + 1), timeType, transform, others, isExact})
			}
		}
	}

	// An odd stride covers both values of isExact.
	for _, c := range testenv.Sample(t, 3, cases) {
		t.Run(fmt.Sprintf("%s/%s/seed=%d", c.timeType, c.transform, c.seed), func(t *testing.T) { c.compare(t, java) })
	}
}

// javaCase is a table whose spec has evolved to transform from one of others. Unless isExact is true, the cutoff divides
// partitions, and the first spec lacks the column.
type javaCase struct {
	seed                int64
	timeType, transform string
	others              []string
	isExact             bool
}

// compare drops the table's old partitions, and compares the rows that stay with those that Java keeps.
func (c javaCase) compare(t *testing.T, java *oracle.Java) {
	random := rand.New(rand.NewPCG(uint64(c.seed), 0))
	version := 1 + int(c.seed%3)
	if strings.HasSuffix(c.timeType, "_ns") {
		version = 3
	}
	f := steptest.New(t, steptest.Options{})
	f.Ident = table.Identifier{"db", "t"}
	f.YAML = "tables: [{match: db.t, ttl: {column: ts, older_than: 30d}}]"
	events := java.CreateEvents(t, f.Dir, version, c.timeType, c.seed)

	cutoff := boundary
	if !c.isExact {
		cutoff = boundary.Add([]time.Duration{time.Second, 30 * time.Minute, -10 * time.Hour, 30 * time.Hour, 45 * day}[random.IntN(5)])
		events.Write()
	}
	events.PartitionBy(c.others[random.IntN(len(c.others))])
	events.Write()
	events.PartitionBy(c.transform)
	events.Write()

	// A writer without the claim commits first.
	f.Catalog.BeforeCommit = func() {
		f.Catalog.BeforeCommit = nil
		events.Write()
	}
	now := cutoff.Add(30 * day)
	if !strings.Contains(c.timeType, "tz") {
		now = now.Add(12 * time.Hour)
	}
	rep, err := f.Apply(steptest.Tuned(maintenance.TTLOptions{}, func(o *ttl.Options) { o.Now = func() time.Time { return now } }))
	require.NoError(t, err)
	require.Equal(t, cutoff, rep.TTL.Cutoff)
	require.Equal(t, 2, rep.Rounds[0].Attempts)
	require.Equal(t, c.isExact, rep.TTL.Unpartitioned == 0)

	rows := events.Rows()
	require.Subset(t, rows, events.SelectNewer(*rep.TTL.LastSnapshot, cutoff))
	if c.isExact {
		require.Equal(t, events.DeleteOlder(*rep.TTL.LastSnapshot, cutoff), rows)
	}

	// Compaction then removes the delete files of the dropped partitions, and changes no row.
	_, err = f.Apply(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, rows, events.Rows())
	inspection, err := f.Maintainer().Inspect(t.Context(), maintenance.Tables{Names: []table.Identifier{f.Ident}}, maintenance.InspectOptions{})
	require.NoError(t, err)
	require.Zero(t, inspection.Details().Tables[0].Deletes.DanglingFiles)

	// The old rows of the spec without the column are overdue, which only an intact table can be.
	if err := checkTable(f); c.isExact || !errors.Is(err, maintenance.ErrOverdue) {
		require.NoError(t, err)
	}
}
