package commit_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// injectAppends makes a concurrent writer append a row before each of the next commit attempts.
func injectAppends(f *steptest.Fixture, commits int) {
	n := 0
	f.Catalog.BeforeCommit = func() {
		n++
		if n <= commits {
			tabletest.Append(f.T, f.Load(), fmt.Sprintf(`[{"id":%d,"s":"foreign"}]`, 900+n))
		}
	}
}

// injectedRows returns the rows that injectAppends adds for the given number of commits.
func injectedRows(commits int) (rows []string) {
	for n := range commits {
		rows = append(rows, fmt.Sprintf("id=%d;s=foreign;", 901+n))
	}
	return rows
}

// A writer that ignores the claim commits before each of our first commit attempts. Neither side
// loses work: the files are rewritten once and committed under a single claim, and no orphans
// remain.
func TestConflict_RebasesOverAppends(t *testing.T) {
	const conflicts = 5
	for name, c := range map[string]struct {
		setup func(f *steptest.Fixture)
		run   func(f *steptest.Fixture) (result.Step, error)
	}{
		"compact": {func(f *steptest.Fixture) { f.CreateWithFiles(6) }, func(f *steptest.Fixture) (result.Step, error) { return f.Apply(maintenance.CompactOptions{}) }},
		"rewrite deletes": {func(f *steptest.Fixture) { f.CreateWithPositionDeletes() }, func(f *steptest.Fixture) (result.Step, error) {
			return f.Apply(maintenance.CompactOptions{RewriteDeletes: new(true)})
		}},
		"manifests": {func(f *steptest.Fixture) { f.CreateWithSnapshots(4) }, func(f *steptest.Fixture) (result.Step, error) { return f.Apply(maintenance.ManifestsOptions{}) }},
		"expire":    {func(f *steptest.Fixture) { f.CreateExpirable(4) }, func(f *steptest.Fixture) (result.Step, error) { return f.Apply(maintenance.ExpireOptions{}) }},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			c.setup(f)
			acquiredBefore := f.Claim.Acquired()
			rows := tabletest.Rows(t, f.Load())
			injectAppends(f, conflicts)
			rep, err := c.run(f)
			require.NoError(t, err)
			require.Equal(t, outcome.Done, rep.Status, rep.Reason)
			require.Len(t, rep.ConcurrentCommits, conflicts)
			require.Equal(t, []int{1, conflicts + 1, conflicts + 1}, []int{f.Claim.Acquired() - acquiredBefore, f.Catalog.Commits, rep.Rounds[0].Attempts})

			want := append(rows, injectedRows(conflicts)...)
			slices.Sort(want)
			current := f.Load()
			require.Equal(t, want, tabletest.Rows(t, current))
			if name == "compact" {
				require.Equal(t, 6, rep.Rewritten.FilesIn, "the six files were rewritten once")
				require.Len(t, tabletest.Files(t, current), conflicts+1)
			}
			require.Equal(t, f.ReachableFiles(), f.Files(), "no orphan files remain")
		})
	}
}

// Rows that another writer deletes during a sort are deleted at their new positions. Later commit
// attempts reuse the delete file that was written for them.
func TestConflict_RemapsDeletesOfSortedRows(t *testing.T) {
	f := steptest.New(t, steptest.Options{Verify: true})
	f.CreateWithFiles(6)
	f.Catalog.BeforeCommit = func() {
		switch current := f.Load(); f.Catalog.Commits {
		case 1, 4:
			tabletest.CommitSharedPositionDelete(t, current, []int64{int64(f.Catalog.Commits)})
		case 2, 3, 5:
			tabletest.Append(t, current, `[{"id":900,"s":"foreign"}]`)
		}
	}

	rep, err := f.Apply(maintenance.CompactOptions{SortBy: "id desc", MinInputFiles: 2})
	require.NoError(t, err)
	require.Equal(t, []int{6, 6, 1}, []int{f.Catalog.Commits, rep.Rewritten.FilesIn, len(rep.Rounds)}, "the six files were rewritten once")

	current := f.Load()
	require.Len(t, tabletest.DeleteFilePaths(t, current), 1)
	require.Len(t, tabletest.Rows(t, current), 6*3-2+3)
	for _, row := range tabletest.Rows(t, current) {
		require.False(t, strings.HasPrefix(row, "id=1;") || strings.HasPrefix(row, "id=4;"), row)
	}
	require.Equal(t, f.ReachableFiles(), f.Files(), "no orphan files remain")
}

// A retry takes three round trips between loading the table and committing, regardless of table
// size. It reads the manifest list, reads the other writer's new manifests, and writes a manifest
// list while the claim is verified. All other files were written for an earlier attempt.
func TestConflict_RetryTakesThreeRoundTrips(t *testing.T) {
	testenv.Integration(t)
	var calls []string
	read := map[string]bool{} // Only the first read counts, because compactor caches these files.
	verifying, retrying := make(chan struct{}, 1), false
	lake := testenv.NewMinIO(t) // Only remote files are uploaded in the background.
	f := steptest.New(t, steptest.Options{Lake: lake, Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if !retrying || !strings.HasSuffix(c.Path, ".avro") || c.Op == storetest.Read || c.Op == storetest.Write || read[c.Path] {
			return storetest.Fault{}
		}

		read[c.Path] = c.Op == storetest.Open
		if c.Op == storetest.Close {
			select {
			case <-verifying:
			case <-time.After(time.Minute):
				calls = append(calls, "the claim was not verified concurrently")
			}
		}

		kind, _, _ := strings.Cut(c.Path[strings.LastIndex(c.Path, "/")+1:], "-")
		if kind != "snap" {
			kind = "manifest"
		}
		calls = append(calls, string(c.Op)+" "+kind)
		return storetest.Fault{}
	}).Wrap})

	f.CreateWithSnapshots(20)
	injectAppends(f, 1)
	appendRow := f.Catalog.BeforeCommit
	f.Catalog.BeforeCommit = func() {
		appendRow()
		retrying = f.Catalog.Commits == 1
	}
	f.Claim.OnVerify = func() {
		if retrying {
			verifying <- struct{}{}
		}
	}

	_, err := f.Apply(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, 2, f.Catalog.Commits)
	require.Equal(t, []string{"open snap", "open manifest", "create snap", "close snap"}, calls)
}

// Persistent conflicts end the round, and its output files are removed.
func TestConflict_AttemptsAreBounded(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(6)
	f.Commit.MaxAttempts = 4
	injectAppends(f, 1000)

	rep, err := f.Apply(maintenance.CompactOptions{})
	require.ErrorIs(t, err, outcome.ErrConflict)
	require.Equal(t, outcome.Conflict, rep.Status)
	require.Equal(t, []int{4, 4}, []int{f.Catalog.Commits, len(rep.ConcurrentCommits)})
	require.Empty(t, rep.KeptFiles)
	require.Len(t, tabletest.Files(t, f.Load()), 6+4)
}

// Some catalogs report a conflict or a bad request after any concurrent change, even of a property.
// The commit is retried in that case too.
func TestConflict_RetriesAfterPropertyChange(t *testing.T) {
	for _, commitErr := range []*catalog.CommitError{
		{Outcome: catalog.Conflict, Status: http.StatusConflict, Sent: true, Err: errors.New("the table has changed")},
		{Outcome: catalog.Rejected, Status: http.StatusBadRequest, Sent: true, Err: errors.New("sequence number 11 is not above the last")},
	} {
		t.Run(commitErr.Outcome.String(), func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			rows := tabletest.Rows(t, f.CreateWithFiles(6))
			f.Catalog.BeforeCommit = func() {
				f.Catalog.BeforeCommit = nil
				tx := f.Load().NewTransaction()
				require.NoError(t, tx.SetProperties(iceberg.Properties{"owner": "somebody"}))
				_, err := tx.Commit(t.Context())
				require.NoError(t, err)
				f.Catalog.NextCommitErr = commitErr
			}

			rep, err := f.Apply(maintenance.CompactOptions{})
			require.NoError(t, err)
			require.Equal(t, []int{2, 2, 0}, []int{f.Catalog.Commits, rep.Rounds[0].Attempts, len(rep.ConcurrentCommits)})
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			require.Equal(t, f.ReachableFiles(), f.Files())
		})
	}
}

// commitRandomChange makes one random change, as a writer without the claim would, and returns its
// description. The table must have the schema tabletest.Schema.
func commitRandomChange(t *testing.T, tbl *table.Table, random *rand.Rand) string {
	t.Helper()
	rows := tabletest.Rows(t, tbl)
	var id int64
	_, err := fmt.Sscanf(rows[random.IntN(len(rows))], "id=%d;", &id)
	require.NoError(t, err)
	upserted := fmt.Sprintf(`[{"id":%d,"s":"again"}]`, id)

	switch random.IntN(5) {
	case 0:
		tabletest.Append(t, tbl, `[{"id":700,"s":"new"}]`)
		return "append"
	case 1:
		if tbl.Metadata().Version() < 3 {
			tabletest.CommitSharedPositionDelete(t, tbl, []int64{id})
			return fmt.Sprintf("position delete of %d", id)
		}
		fallthrough
	case 2:
		tabletest.DeleteWhere(t, tbl, iceberg.EqualTo(iceberg.Reference("id"), id))
		return fmt.Sprintf("filtered delete of %d", id)
	case 3:
		column := iceberg.NewSchema(0, tbl.Schema().Field(0))
		sc, err := table.SchemaToArrowSchemaWithOptions(column, table.ArrowSchemaOptions{})
		require.NoError(t, err)
		key, _, err := array.RecordFromJSON(memory.DefaultAllocator, sc, strings.NewReader(fmt.Sprintf(`[{"id":%d}]`, id)))
		require.NoError(t, err)
		tx := tbl.NewTransaction()
		require.NoError(t, tx.CommitEqualityDeletes(t.Context(), []int{1},
			func(yield func(arrow.RecordBatch, error) bool) { yield(key, nil) }, nil))
		tbl, err = tx.Commit(t.Context())
		require.NoError(t, err)
		tabletest.Append(t, tbl, upserted)
		return fmt.Sprintf("upsert of %d", id)
	default:
		tx := tbl.NewTransaction()
		require.NoError(t, tx.SetProperties(iceberg.Properties{"owner": "somebody"}))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
		return "property"
	}
}

// Another writer makes a seeded random change before the nth catalog or object store call of a
// compaction, for every n (every few without the long build tag). The compaction must succeed and
// preserve the rows that the writer left, including their row IDs.
func TestConflict_WriteBeforeEveryCall(t *testing.T) {
	testenv.Integration(t)
	for name, c := range map[string]struct {
		version int
		sort    string
		rows    []table.ScanOption
	}{
		"version 2":         {version: 2},
		"version 3, sorted": {version: 3, sort: "id desc", rows: []table.ScanOption{table.WithRowLineage()}},
	} {
		t.Run(name, func(t *testing.T) {
			for n, stride := testenv.Stride(t, 5); ; n += stride {
				var calls int
				var change string
				var want []string
				var f *steptest.Fixture
				random := rand.New(rand.NewPCG(14, uint64(n)))
				armed := false
				beforeCall := func() {
					if !armed {
						return
					}
					calls++
					if calls == n+1 {
						armed = false
						change = commitRandomChange(t, f.Load(), random)
						want = tabletest.Rows(t, f.Load(), c.rows...)
						armed = true
					}
				}

				f = steptest.New(t, steptest.Options{Verify: true, Wrap: storetest.New(func(storetest.Call) storetest.Fault {
					beforeCall()
					return storetest.Fault{}
				}).Wrap})
				tx := f.CreateWithFiles(6).NewTransaction()
				require.NoError(t, tx.UpgradeFormatVersion(c.version))
				tbl, err := tx.Commit(t.Context())
				require.NoError(t, err)
				tabletest.DeleteWhere(t, tbl, iceberg.IsIn(iceberg.Reference("id"), int64(4), int64(7)))

				f.Catalog.BeforeCommit, f.Catalog.BeforeLoad = beforeCall, beforeCall
				armed = true

				rep, err := f.Apply(maintenance.CompactOptions{SortBy: c.sort})
				armed = false
				if change == "" {
					require.Greater(t, n, 30, "the test covered too few calls")
					return
				}

				require.NoError(t, err, "call %d: %s", n, change)
				require.Equal(t, outcome.Done, rep.Status, "call %d: %s", n, change)
				require.Equal(t, want, tabletest.Rows(t, f.Load(), c.rows...), "call %d: %s", n, change)
				require.Empty(t, rep.KeptFiles, "call %d: %s", n, change)
				require.Equal(t, f.ReachableFiles(), f.Files(), "call %d: %s: no orphan files remain", n, change)
			}
		})
	}
}

// firstRowIDs returns the first row ID of each file of the table, by path.
func firstRowIDs(t *testing.T, tbl *table.Table) map[string]int64 {
	t.Helper()
	reader, err := manifest.NewReader(t.Context(), tbl)
	require.NoError(t, err)
	listed, err := reader.List(*tbl.CurrentSnapshot())
	require.NoError(t, err)

	out := map[string]int64{}
	for _, m := range listed {
		for e, err := range reader.Entries(t.Context(), m) {
			require.NoError(t, err)
			out[e.DataFile().FilePath()] = *e.DataFile().FirstRowID()
		}
	}
	return out
}

// An upgrade to format version 3 assigns row IDs to existing files. Manifests that were rewritten
// before a concurrent upgrade must not drop these IDs.
func TestConflict_KeepsRowIDsAfterUpgrade(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithSnapshots(4)
	var ids map[string]int64
	f.Catalog.BeforeCommit = func() {
		f.Catalog.BeforeCommit = nil
		tx := f.Load().NewTransaction()
		require.NoError(t, tx.UpgradeFormatVersion(3))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
		tabletest.Append(t, f.Load(), `[{"id":901,"s":"foreign"}]`)
		ids = firstRowIDs(t, f.Load())
	}

	rep, err := f.Apply(maintenance.ManifestsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, ids, firstRowIDs(t, f.Load()))
}

// A data file is skipped if readers disagree on whether a delete applies to it, even if the delete
// was committed during the rewrite.
func TestConflict_KeepsDeletesOfOtherPartition(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(6)
	tx := f.Load().NewTransaction()
	require.NoError(t, tx.UpdateSpec(true).AddField("id", iceberg.BucketTransform{NumBuckets: 2}, "b").Commit())
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)

	f.Catalog.BeforeCommit = func() {
		f.Catalog.BeforeCommit = nil
		tabletest.DeleteWhere(t, f.Load(), iceberg.EqualTo(iceberg.Reference("id"), int64(1)))
	}

	rep, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
	require.NoError(t, err)
	require.Zero(t, rep.Rewritten)

	rep, err = f.Apply(maintenance.CompactOptions{RewriteAll: true})
	require.ErrorIs(t, err, outcome.ErrPartial, rep.Reason)
	require.NotEmpty(t, rep.Skipped)
	require.NotEmpty(t, tabletest.DeleteFilePaths(t, f.Load()), "the delete is still there")
}

// A server that writes the metadata files may still need those that have left the log.
func TestCleanUp_LeavesOldMetadataToTheServer(t *testing.T) {
	for _, hasServer := range []bool{false, true} {
		f := steptest.New(t, steptest.Options{})
		first := f.CreateTable(f.Ident, steptest.WithProps(table.MetadataDeleteAfterCommitEnabledKey, "true", table.MetadataPreviousVersionsMaxKey, "1"))
		tabletest.AppendFilesInOneCommit(t, first, 2, 1)
		if hasServer {
			f.Commit.Catalog = serverCatalog{f.Catalog}
		}

		f.RewriteAll()
		require.Equal(t, hasServer, slices.Contains(f.AllFiles(), strings.TrimPrefix(first.MetadataLocation(), "file://")))
	}
}
