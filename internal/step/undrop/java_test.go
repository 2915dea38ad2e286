package undrop_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/step/ttl"
	"compactor/internal/testing/oracle"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

func TestUndo_JavaReadsTheExpectedRows(t *testing.T) {
	java := oracle.Start(t)
	var seeds []int64
	for seed := range int64(39) {
		seeds = append(seeds, seed)
	}

	// The stride shares no factor with the three format versions and the two orders of expiration.
	for _, seed := range testenv.Sample(t, 13, seeds) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			h := newRandomHistory(t, java, seed)
			for range 3 {
				h.change(3)
				h.drop()
				h.change(2)
				if h.random.IntN(2) == 0 {
					h.drop()
					h.change(1)
				}
				h.undo()
			}
			require.Positive(t, h.restored)

			expirations := []func(){func() { java.Expire(t, h.f.Dir) }, func() { h.apply(maintenance.ExpireOptions{}) }}
			if seed%2 == 0 {
				slices.Reverse(expirations)
			}
			for _, expire := range expirations {
				expire()
				require.Equal(t, h.rows, h.events.RowsWithIDs())
			}
			require.Len(t, h.f.Load().Metadata().Snapshots(), 1)
			requireIntact(h.f)
		})
	}
}

// randomHistory changes a table that Java writes and reads, and tracks which rows an undo must bring back.
type randomHistory struct {
	t       *testing.T
	f       *steptest.Fixture
	events  oracle.Events
	random  *rand.Rand
	version int

	transforms []string // that the spec has yet to use
	rows       []string // of main
	runs       []*droppedRows
	restored   int // rows

	// callsLeft counts down the store's calls. Once it is below 0, kill has been called, and every call fails.
	callsLeft atomic.Int64
	kill      context.CancelFunc
}

// droppedRows are the rows that one run has dropped, unless they were restored or deleted since.
type droppedRows struct {
	at   time.Time
	rows []string
}

const neverKilled = 1 << 40

func newRandomHistory(t *testing.T, java *oracle.Java, seed int64) *randomHistory {
	h := &randomHistory{t: t, random: rand.New(rand.NewPCG(uint64(seed), 0)), version: 1 + int(seed%3), transforms: []string{"day", "month", "hour"}}
	h.callsLeft.Store(neverKilled)
	h.f = steptest.New(t, steptest.Options{Wrap: storetest.New(func(storetest.Call) storetest.Fault {
		if h.callsLeft.Add(-1) >= 0 {
			return storetest.Fault{}
		}
		h.kill()
		return storetest.Fault{Err: storetest.ErrInjected}
	}).Wrap})
	h.f.Ident = table.Identifier{"db", "t"}

	h.events = java.CreateEvents(t, h.f.Dir, h.version, "timestamptz", seed)
	h.evolveSpec()
	h.events.Write()
	h.rows = h.events.RowsWithIDs()
	require.Equal(t, h.version < 3, strings.HasSuffix(h.rows[0], ",null"), "Java reads row IDs from format version 3")
	return h
}

func (h *randomHistory) apply(step maintenance.Step) {
	_, err := h.f.Apply(step)
	require.NoError(h.t, err)
}

func (h *randomHistory) evolveSpec() {
	if len(h.transforms) > 0 {
		i := h.random.IntN(len(h.transforms))
		h.events.PartitionBy(h.transforms[i])
		h.transforms = slices.Delete(h.transforms, i, i+1)
	}
}

func idOf(row string) string {
	id, _, _ := strings.Cut(row, ",")
	return id
}

// change makes n random changes.
func (h *randomHistory) change(n int) {
	for range n {
		action := h.random.IntN(10)
		switch {
		case action < 4 && h.version > 1:
			h.deleteRow()
		case action < 6:
			h.events.Write() // Most of its rows are late.
		case action < 8:
			h.apply(maintenance.CompactOptions{RewriteAll: action == 6, MinInputFiles: 2})
			require.Equal(h.t, h.rows, h.events.RowsWithIDs())
		case action == 8:
			h.evolveSpec()
		default:
			h.toggleColumn()
		}
		h.rows = h.events.RowsWithIDs()
	}
}

// deleteRow deletes or upserts a live or a dropped row.
func (h *randomHistory) deleteRow() {
	candidates := h.rows
	if n := len(h.runs); n > 0 && len(h.runs[n-1].rows) > 0 && h.random.IntN(2) == 0 {
		candidates = h.runs[n-1].rows
	}
	if len(candidates) == 0 {
		return
	}
	row := candidates[h.random.IntN(len(candidates))]

	kind := h.random.IntN(3)
	switch {
	case kind == 0 && slices.Contains(h.rows, row):
		h.events.DeletePosition(idOf(row))
	case kind == 1:
		h.events.DeleteKey(idOf(row))
	default:
		h.events.Upsert(idOf(row))
	}
	for _, run := range h.runs {
		run.rows = slices.DeleteFunc(run.rows, func(dropped string) bool { return dropped == row })
	}
}

// toggleColumn adds or drops a column. Either way, no dropped row has a value in it afterward.
func (h *randomHistory) toggleColumn() {
	h.events.ToggleExtra()
	for _, run := range h.runs {
		for i, row := range run.rows {
			values := strings.Split(row, ",")
			values[3] = "null"
			run.rows[i] = strings.Join(values, ",")
		}
	}
}

// drop drops the partitions before a random cutoff, in several commits.
func (h *randomHistory) drop() {
	h.f.YAML = "tables: [{match: db.t, ttl: {column: ts, older_than: 30d}}]"
	defer func() { h.f.YAML = "" }()
	now := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC).AddDate(0, 0, 30+[]int{-30, 0, 2, 70}[h.random.IntN(4)])
	rep, err := h.f.Apply(steptest.Tuned(maintenance.TTLOptions{}, func(o *ttl.Options) {
		o.Now = func() time.Time { return now }
		o.RoundFiles = 5
	}))
	require.NoError(h.t, err)
	if rep.Status != outcome.Done {
		return
	}

	kept := h.events.RowsWithIDs()
	first := h.f.Load().SnapshotByID(*rep.Rounds[0].SnapshotID)
	dropped := slices.DeleteFunc(h.rows, func(row string) bool { return slices.Contains(kept, row) })
	h.runs = append(h.runs, &droppedRows{at: time.UnixMilli(first.TimestampMs), rows: dropped})
	h.rows = kept
}

// undo undoes the last run or several. The first attempts are killed.
func (h *randomHistory) undo() {
	if len(h.runs) == 0 {
		return
	}
	o := maintenance.UndoTTLOptions{AllowLaterChanges: true}
	first := len(h.runs) - 1
	if h.random.IntN(2) == 0 {
		first = h.random.IntN(len(h.runs))
		o.Since = h.runs[first].at
	}
	want := slices.Clone(h.rows)
	for _, run := range h.runs[first:] {
		want = append(want, run.rows...)
		h.restored += len(run.rows)
		run.rows = nil
	}
	slices.Sort(want)

	step := inRounds(1+h.random.IntN(4), o)
	for _, isKilledAtCommit := range []bool{false, true} {
		var ctx context.Context
		ctx, h.kill = context.WithCancel(h.t.Context())
		if isKilledAtCommit {
			h.f.Catalog.AfterCommit = func() { h.callsLeft.Store(0) }
		} else {
			h.callsLeft.Store(h.random.Int64N(150))
		}
		_, _ = h.f.WithContext(ctx).Apply(step) // It may finish before the kill.
		h.kill()
		h.f.Catalog.AfterCommit = nil
		h.callsLeft.Store(neverKilled)

		rows := h.events.RowsWithIDs()
		require.Subset(h.t, rows, h.rows)
		require.Subset(h.t, want, rows)
	}

	h.apply(step)
	h.rows = h.events.RowsWithIDs()
	require.Equal(h.t, want, h.rows)

	rep, err := h.f.Apply(step)
	require.NoError(h.t, err)
	require.Equal(h.t, outcome.NothingToDo, rep.Status)
}
