package planner

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
)

func TestPlan_ReasonNamesNearestThreshold(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)
	assert.Equal(t, "no partition has 5 or more small files to merge (compact --min-input-files); the most is 3",
		planEntries(t, tbl, dataEntries(t, tbl, mib, mib, mib), Options{}).Reason)

	// The data file has 1,000 rows.
	entries := append(dataEntries(t, tbl, 512*mib), equalityEntry(t, "keys", 250, 9))
	assert.Regexp(t, "^waiting: 25% of a file is deleted; it is rewritten at 30%", planEntries(t, tbl, entries, Options{}).Reason)

	r := newReplay(t, false)
	r.commit(0)
	r.ingest(0, 1, 1)
	data := r.data()[0].File
	r.addPositions("0", data.FilePath(), data.Count()*2999/10000)
	_, p := r.plan()
	assert.Contains(t, p.Reason, "29.9% of a file is deleted")
}

func TestPlan_ReasonPointsOutTinyPartitions(t *testing.T) {
	for size, isTiny := range map[float64]bool{2.5 / 512: true, 0.1: false} {
		r := newReplay(t, false)
		r.commit(0)
		for part := range 30 {
			r.ingest(part, 1, size)
		}

		if _, p := r.plan(); isTiny {
			assert.Contains(t, p.Reason, "30 partitions hold only 2.5 MiB each on average")
		} else {
			assert.NotContains(t, p.Reason, "partition spec")
		}
	}
}

func TestPartitioning_AdvisesOnlyOnTheCurrentSpec(t *testing.T) {
	p := Partitioning{Partitions: 64, Files: 64, Bytes: 64 << 10, OlderSpecFiles: 10}
	assert.Contains(t, p.Advice(512<<20), "consider a coarser partition spec")

	p.OlderSpecFiles = 60
	assert.Empty(t, p.Advice(512<<20))
}
