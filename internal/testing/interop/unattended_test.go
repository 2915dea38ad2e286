//go:build interop

package interop

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"compactor/internal/testing/testenv"
)

// unattendedPolicy is the policy of docs/guides/schedule.md, with exceptions for some tables.
const unattendedPolicy = `
defaults:
  compact: {min_input_files: 10, target_file_size: 256MiB}
  expire: {enabled: true, older_than: 7d}
  orphans: {enabled: true}
tables:
  - {match: shop.scratch, orphans: {trash_dropped_tables: true}}
  - {match: shop.people, compact: {apply_deletes_every: 7d}}
  - {match: shop.accounts, compact: {apply_deletes_every: 7d}}
  - {match: shop.events, compact: {apply_deletes_every: 1d}}
  - {match: shop.backup, orphans: {enabled: false}}
  - {match: shop.archive, orphans: {enabled: false}, expire: {use_trash: true}}
`

// The periods of that policy, in days.
const (
	retentionDays = 7
	orphanDays    = 3
	graceDays     = 7
	ttlDays       = 30
)

// The documented schedule is quiet on a healthy lake and loud on a broken one. The test knows only
// compactor's reports, the bucket's listing and the engines' view of the tables.
func TestUnattended_NinetyDays(t *testing.T) {
	testenv.Integration(t)
	s := newSimulation(t)
	s.planBusyTables()
	s.planRecreatedTables()
	s.planRenamedTables()
	s.planExpirationByPyIceberg()
	s.planManualMaintenance()
	s.planFailedCommit()
	s.planErasure()
	s.planThirtyDayTable()

	lastDay := 40 // By then, each period of the policy has ended at least once, and a deleted row has been erased.
	if testenv.FullSweeps {
		lastDay = 90
	}
	for s.day = 1; s.day <= lastDay; s.day++ {
		for _, event := range s.calendar[s.day] {
			event()
		}
		if s.random.IntN(5) == 0 {
			s.operator.killRun(1 + s.random.IntN(10))
		}

		run, check := s.operator.runSchedule()
		s.requireQuiet(run)
		s.requireQuiet(check)

		objects := s.lake.Objects(t, "")
		s.audit(run, storedFiles(objects))
		s.clock.PassDays(1, objects)
	}
}

// Each engine writes about every other day, and sometimes dies. Each kind of file is lost once.
func (s *simulation) planBusyTables() {
	events := s.create(byPyIceberg, "shop.events")
	accounts := s.create(byDuckDB, "shop.accounts")
	operations := []string{"append", "append", "append", "append", "append", "append", "upsert", "upsert", "upsert", "overwrite"}
	tables := []*modelTable{events, accounts}
	for _, table := range tables {
		for range 45 {
			s.between(1, 90, func() { s.write(table, pick(s.random, operations)) })
		}
		for range 2 {
			s.between(1, 75, func() { s.dieBeforeCommit(table, pick(s.random, operations)) })
		}
	}

	for _, kind := range []string{"data file", "manifest", "manifest list", "metadata file"} {
		s.between(10, 90, func() { s.loseFile(pick(s.random, tables), kind) })
	}
	s.between(10, 90, func() {
		s.write(accounts, "upsert")
		s.loseFile(accounts, "delete file")
	})
}

// Two tables are dropped without purge and created again, three times. The old files must stay,
// unless the policy trashes them.
func (s *simulation) planRecreatedTables() {
	staging := s.create(byPyIceberg, "shop.staging")
	scratch := s.create(byDuckDB, "shop.scratch")
	for range 3 {
		s.between(5, 70, func() {
			s.write(staging, "overwrite")
			s.keepDropped(staging)
			s.drop(staging)
			staging = s.create(byPyIceberg, "shop.staging")
		})
		s.between(5, 70, func() {
			s.keepDroppedWhileRecent(scratch)
			s.drop(scratch)
			s.keepWhileRecent(func() { scratch = s.create(byDuckDB, "shop.scratch") })
		})
	}
}

// A renamed table keeps its location, so it shares it with a new table of the old name. Because
// both were in use at the same time, the operator must confirm that the first was dropped.
func (s *simulation) planRenamedTables() {
	old := s.create(byDuckDB, "shop.orders")
	s.between(10, 20, func() { s.rename(old, "shop.orders_old") })
	s.between(21, 30, func() { s.write(old, "upsert") })
	s.between(31, 40, func() { s.write(s.create(byPyIceberg, "shop.orders"), "overwrite") })
	s.between(41, 50, func() { s.write(old, "append") })
	s.between(62, 70, func() {
		s.drop(old)
		s.followAdvice("shop.orders", "orphans", "shared-location")
	})
}

// PyIceberg's expiration turns most of a table's files into orphans. Long after they are gone, the
// idle table loses a file.
func (s *simulation) planExpirationByPyIceberg() {
	var prices *modelTable
	s.between(50, 60, func() {
		prices = s.create(byPyIceberg, "shop.prices")
		s.keepWhileRecent(func() {
			for range 30 {
				s.write(prices, "overwrite")
			}
		})
		s.call(nil, "expire", prices.name)
		clear(prices.lastCurrent)
	})
	s.between(61, 70, func() { s.rename(prices, "shop.tariffs") })
	s.between(75, 90, func() { s.loseFile(prices, "data file") })
}

// The schedule respects and finishes what the operator did by hand.
func (s *simulation) planManualMaintenance() {
	backup := s.create(byPyIceberg, "shop.backup")
	s.between(2, 10, func() {
		s.write(backup, "overwrite")
		s.expireAndKeepFiles(backup)
	})
	s.between(20, 30, func() { s.write(backup, "overwrite") })
	s.between(50, 70, func() {
		s.write(backup, "overwrite")
		s.expireNow(backup, "--max-deletes", "1")
	})

	// Only expiration can purge this table's trash, and it has nothing else to do by then.
	archive := s.create(byPyIceberg, "shop.archive")
	s.between(2, 40, func() { s.write(archive, "overwrite") })

	contracts := s.create(byDuckDB, "shop.contracts")
	s.on(2, func() { s.dieBeforeCommit(contracts, "append") })
	s.on(2+orphanDays, func() { s.trashForNinetyDays(contracts) })
	s.between(20, 70, func() { s.dieBeforeCommit(contracts, "append") })
}

// A failed commit leaves a metadata file on an idle table that is due for compaction. The operator
// reads the report some days later.
func (s *simulation) planFailedCommit() {
	s.on(60, func() {
		returns := s.create(byPyIceberg, "shop.returns")
		for range 10 {
			s.write(returns, "append")
		}
		s.call(nil, "fail_commit", returns.name)
		returns.hasFailedCommit = true
		s.between(66, 72, func() { s.discardCommit(returns) })
	})
}

// A table keeps the last 30 days. The clock cannot change the dates in data files, so the simulation ends today, and the
// policy is adjusted each day to give the simulated cutoff.
func (s *simulation) planThirtyDayTable() {
	dateOf := func(day int) time.Time { return s.started.Truncate(24*time.Hour).AddDate(0, 0, day-90) }
	logs := &modelTable{name: "shop.logs", rows: map[int]int{}, lastCurrent: map[int64]int{}}
	s.tables = append(s.tables, logs)
	s.call(nil, "create_daily", logs.name)

	written := map[int]int{} // The day of each row, by ID.
	for day := 1; day <= 90; day++ {
		s.on(day, func() {
			if day%5 == 1 || s.random.IntN(5) == 0 {
				rows := s.newRows(logs, "append")
				s.call(nil, "append_on", logs.name, rows, dateOf(day).Format(time.DateOnly))
				for id, value := range rows {
					logs.rows[id] = value
					written[id] = day
				}
			}

			cutoff := dateOf(day - ttlDays).Add(12 * time.Hour)
			s.operator.setPolicy(fmt.Sprintf("%s  - {match: shop.logs, ttl: {column: at, older_than: %s}}\n", unattendedPolicy, time.Since(cutoff).Round(time.Hour)))
			before := len(logs.rows)
			maps.DeleteFunc(logs.rows, func(id, _ int) bool { return written[id] < day-ttlDays })
			if len(logs.rows) < before {
				logs.verified = 0
			}
		})
	}
}

// simulation is a lake, the plan of what happens to it, and a model of what it must contain.
type simulation struct {
	t        *testing.T
	random   *rand.Rand
	started  time.Time
	day      int
	calendar map[int][]func()

	lake     *testenv.Lake
	clock    *testenv.LakeClock
	engines  *engine
	operator *operator

	tables []*modelTable
	files  *fileModel
}

func newSimulation(t *testing.T) *simulation {
	seed, _ := firstSeed(t)
	t.Logf("%s=%d", seedVariable, seed)

	lake := testenv.NewLake(t) // On the shared lake, --all would maintain other tests' tables.
	clock := testenv.NewLakeClock(t, lake)
	return &simulation{
		t:        t,
		random:   rand.New(rand.NewPCG(seed, 0)),
		started:  time.Now().UTC(),
		calendar: map[int][]func(){},
		lake:     lake,
		clock:    clock,
		engines:  pythonOn(lake),
		operator: newOperator(t, lake, clock),
		files:    newFileModel(),
	}
}

func (s *simulation) on(day int, event func()) {
	s.calendar[day] = append(s.calendar[day], event)
}

// between plans an event for a random day from first to last.
func (s *simulation) between(first, last int, event func()) {
	s.on(first+s.random.IntN(last-first+1), event)
}
