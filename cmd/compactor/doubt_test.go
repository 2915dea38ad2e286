package main

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// sharedLake is a lake whose table has compacted files that another table may need.
type sharedLake struct {
	*agingLake

	other *fixture
	rows  []string // of other
}

// newSharedLake returns a lake in which the replaced files are due. The other table is in a nested namespace, so that only
// a complete listing finds it.
func newSharedLake(t *testing.T, share func(source, other *fixture)) *sharedLake {
	t.Helper()
	l := &sharedLake{agingLake: newAgingLake(t)}
	l.other = l.sibling("team", "other")
	tabletest.AppendFilesInOneCommit(t, l.create(), 5, 1)
	tabletest.AppendFiles(t, l.other.create(), 1, 1)
	share(l.fixture, l.other)
	l.rows = tabletest.Rows(t, l.other.load())
	require.Zero(t, l.compact().code)
	l.passDays(8)
	return l
}

func (l *sharedLake) clean() execution { return l.runOnTable("run", "--expire", "--orphans") }

func (l *sharedLake) requireOtherIsIntact() {
	l.t.Helper()
	require.Equal(l.t, l.rows, tabletest.Rows(l.t, l.other.load()))
}

// Servers that are built on Iceberg Java fail to leave out a snapshot that has statistics.
func TestDoubt_StatisticsOfAnOldSnapshotHideNoTable(t *testing.T) {
	t.Parallel()
	for name, share := range sharings {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newSharedLake(t, func(source, other *fixture) {
				addOldStatistics(source)
				addOldStatistics(other)
				share(source, other)
			})

			r := l.clean()
			require.Contains(t, r.stdout, l.other.name())
			require.NotContains(t, r.stdout, "could not be")
			require.Positive(t, l.catalog.Count(func(r testenv.Request) bool { return r.Status == http.StatusBadRequest }), "the server has been fixed")
			l.requireOtherIsIntact()
		})
	}
}

// addOldStatistics gives a table statistics for a snapshot that is not its head, as two writes of Trino do.
func addOldStatistics(f *fixture) {
	require.Zero(f.t, f.runOnTable("statistics").code)
	tabletest.Append(f.t, f.load(), tabletest.SequentialRows(100, 1))
}

func TestDoubt_ThrottlingIsRetried(t *testing.T) {
	t.Parallel()
	l := newSharedLake(t, sharings["importer"])

	// Every kind of read is throttled once.
	var seen sync.Map
	l.catalog.Handle(testenv.Rule{Action: glueThrottling(), Match: func(r *http.Request) bool {
		_, wasSeen := seen.LoadOrStore(r.Method+r.URL.String(), true)
		return r.Method != http.MethodPost && !wasSeen
	}})

	r := l.clean()
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Contains(t, r.stdout, "kept files imported by "+l.other.name())
	l.requireOtherIsIntact()
}

func TestDoubt_DelaysThePurge(t *testing.T) {
	t.Parallel()
	const note = "for up to twice the grace period"
	unrelated := func(_, _ *fixture) {}
	for name, c := range map[string]struct {
		response testenv.Action
		isDoubt  bool
	}{
		"healthy":     {response: testenv.Forward()},
		"denied":      {response: icebergError(http.StatusForbidden, "ForbiddenException", "no")},
		"Hive table":  {response: icebergError(http.StatusNotFound, "NoSuchIcebergTableException", "Input table is not an iceberg table")},
		"bad request": {response: unknownBadRequest(), isDoubt: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newSharedLake(t, unrelated)
			l.failLoads(l.other, c.response)
			require.Zero(t, l.clean().code)
			trashed := l.keys("/trash/")
			require.NotEmpty(t, trashed)

			l.passDays(8)
			r := l.clean()
			require.Zero(t, r.code, r.stdout+r.stderr)
			require.Equal(t, c.isDoubt, strings.Contains(r.stdout, note), r.stdout)
			if c.isDoubt {
				require.Len(t, l.keys("/trash/"), len(trashed))
				require.Empty(t, l.keys("trash-hold"))
				l.passDays(7)
				require.NotContains(t, l.clean().stdout, note)
			}
			require.Empty(t, l.keys("/trash/"))
		})
	}
}

func TestDoubt_ServerErrorDuringExpirationAndPurge(t *testing.T) {
	testenv.Long(t) // Each run retries for 15 seconds.
	t.Parallel()
	l := newSharedLake(t, sharings["importer"])
	l.failLoads(l.other, icebergError(http.StatusInternalServerError, "ServiceFailureException", "database is down"))
	for range 2 {
		require.Zero(t, l.clean().code)
		l.passDays(8)
	}

	l.catalog.ClearRules()
	r := l.clean()
	require.Equal(t, 6, r.code, r.stdout)
	require.Contains(t, r.stdout, "--all-runs")
	require.Zero(t, l.runOnTable("restore", "--all-runs").code)
	l.requireOtherIsIntact()
}

// faultCase fails one of the requests about other tables.
type faultCase struct {
	sharing, fault, timing string
	request                int // its position among those requests in one run
}

// The timings of a faultCase.
const (
	onceInRemoval = "once in the removal"
	onceInPurge   = "once in the purge, after an outage"
	inBothRuns    = "from then on, in the removal and the purge"
)

// After errors that end within the second grace period, every file that a table needs is in place or in the trash.
func TestDoubt_SweepOverCatalogErrors(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const maxRequests = 10
	faults := map[string]testenv.Action{
		"bad request":   unknownBadRequest(),
		"unauthorized":  icebergError(http.StatusUnauthorized, "NotAuthorizedException", "no"),
		"gateway's 404": testenv.RespondWithoutForward(http.StatusNotFound, "<html>"),
		"not JSON":      testenv.RespondWithoutForward(http.StatusOK, "<html>"),

		"retried throttling":   glueThrottling(),
		"retried server error": icebergError(http.StatusInternalServerError, "ServiceFailureException", "no"),
		"retried reset":        testenv.DropWithoutForward(),
	}

	var cases []faultCase
	for _, sharing := range slices.Sorted(maps.Keys(sharings)) {
		for _, fault := range slices.Sorted(maps.Keys(faults)) {
			for request := range maxRequests {
				cases = append(cases, faultCase{sharing, fault, onceInRemoval, request}, faultCase{sharing, fault, onceInPurge, request})
				if !strings.HasPrefix(fault, "retried") { // The retries would take half a minute.
					cases = append(cases, faultCase{sharing, fault, inBothRuns, request})
				}
			}
		}
	}
	cases = testenv.Pairwise(cases, func(c faultCase) []string { return []string{c.sharing, c.fault, c.timing, fmt.Sprint(c.request)} })

	for _, c := range testenv.Sample(t, 10, cases) {
		t.Run(fmt.Sprintf("%s/%s/%s/%d", c.sharing, c.fault, c.timing, c.request), func(t *testing.T) {
			t.Parallel()
			l := newSharedLake(t, sharings[c.sharing])
			failing := l.failRequest(c.request, c.timing == inBothRuns)

			if c.timing == onceInPurge {
				l.failLoads(l.other, unknownBadRequest())
			} else {
				l.catalog.Handle(testenv.Rule{Match: failing, Action: faults[c.fault]})
			}
			l.clean()

			l.passDays(8)
			if c.timing == onceInPurge {
				l.catalog.ClearRules()
				l.catalog.Handle(testenv.Rule{Match: failing, Action: faults[c.fault]})
			}
			l.clean()

			l.passDays(8)
			l.catalog.ClearRules()
			l.catalog.ResetRequests()
			l.clean()
			require.LessOrEqual(t, l.catalog.Count(func(r testenv.Request) bool { return l.isAboutOthers(r.Method, r.Path) }), maxRequests)

			require.Zero(t, l.runOnTable("restore", "--all-runs").code)
			l.requireOtherIsIntact()
		})
	}
}

func (l *sharedLake) isAboutOthers(method, path string) bool {
	return method == http.MethodGet && strings.Contains(path, "/namespaces") && !strings.HasSuffix(path, "/tables/"+l.ident[1])
}

// failRequest returns a matcher for the request about other tables that has the given position. With isLasting, it also
// matches every later request for the same table or listing.
func (l *sharedLake) failRequest(position int, isLasting bool) func(*http.Request) bool {
	var mu sync.Mutex
	var subjects []string
	return func(r *http.Request) bool {
		if !l.isAboutOthers(r.Method, r.URL.Path) {
			return false
		}
		mu.Lock()
		defer mu.Unlock()
		subject := r.URL.Path + "?" + r.URL.Query().Get("parent")
		subjects = append(subjects, subject)
		if len(subjects) <= position {
			return false
		}
		return len(subjects) == position+1 || (isLasting && subject == subjects[position])
	}
}

// A second name that a doubt has hidden may lose its metadata file to the trash. It then looks like any broken table.
func TestDoubt_SecondNameWithoutMetadataHoldsTheTrash(t *testing.T) {
	t.Parallel()
	l := newSharedLake(t, func(source, other *fixture) {
		sharings["second name"](source, other)
		setProps(t, source.load(), table.MetadataPreviousVersionsMaxKey, "1")
	})
	l.failLoads(l.other, unknownBadRequest())
	require.Zero(t, l.clean().code)
	l.catalog.ClearRules()
	_, err := l.directCatalog.LoadTable(t.Context(), l.other.ident)
	require.ErrorIs(t, err, table.ErrInvalidMetadata)

	l.passDays(20)
	r := l.clean()
	require.Equal(t, 6, r.code, r.stdout)
	require.Contains(t, r.stdout, "the trash has the only copy of the metadata file of table "+l.other.name())

	require.Zero(t, l.runOnTable("restore", "--all-runs").code)
	l.requireOtherIsIntact()
}

func TestSecondName_AdviceEndsTheAlarm(t *testing.T) {
	t.Parallel()
	l := newSharedLake(t, sharings["second name"])
	r := l.clean()
	require.Equal(t, 3, r.code, r.stdout)
	require.Contains(t, r.stdout, "gc.enabled=false under both names, which ends expiration")
	require.NotContains(t, r.stdout, "drop_table")

	setProps(t, l.load(), table.GCEnabledKey, "false")
	setProps(t, l.other.load(), table.GCEnabledKey, "false")
	for range 3 {
		tabletest.AppendFilesInOneCommit(t, l.load(), 5, 1)
		l.passDays(8)
		require.Empty(t, l.runReadmeCrontab("--exclude", l.other.name()))
	}
	require.Less(t, len(tabletest.Files(t, l.load())), 5, "compaction continues")
	l.requireOtherIsIntact()
}
