package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// A data file that a scan would split into several tasks is rewritten entirely or not at all.
func TestCompact_SplitDataFile(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for _, target := range []string{"480000", "2000000"} {
		t.Run("target "+target, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tbl := f.create(props("write.parquet.row-group-limit", "10000", "read.split.target-size", "200000"))
			tbl = tabletest.Append(t, tbl, tabletest.SequentialRows(0, 50_000))
			for i := range 4 {
				tbl = tabletest.Append(t, tbl, tabletest.SequentialRows(50_000+10*i, 10))
			}
			before := tabletest.Rows(t, tbl)
			require.Len(t, before, 50_040)

			r := f.compact("--target-file-size", target, "--min-input-files", "2", "--verify")
			require.Equal(t, 0, r.code, r.stdout+r.stderr)
			require.Equal(t, before, tabletest.Rows(t, f.load()))
			require.Less(t, len(tabletest.Files(t, f.load())), 5)
		})
	}
}

// A position delete file is kept if it also applies to a data file that is not rewritten.
func TestCompact_SharedPositionDelete(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := f.create(props(table.WriteDeleteModeKey, table.WriteModeMergeOnRead))
	for i := range 5 {
		tbl = tabletest.Append(t, tbl, tabletest.SequentialRows(10*i, 2))
	}
	tbl = tabletest.Append(t, tbl, incompressibleRows(1000, 4000))
	tbl = tabletest.CommitSharedPositionDelete(t, tbl, []int64{0, 1000})
	before := tabletest.Rows(t, tbl)
	require.Len(t, before, 4008)

	r := f.compact("--target-file-size", "40000", "--max-file-size", "400000", "--min-input-files", "5")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)

	after := f.load()
	require.Equal(t, before, tabletest.Rows(t, after), "deleted rows must stay deleted")
	require.Len(t, tabletest.Files(t, after), 2)
	require.Len(t, tabletest.DeleteFilePaths(t, after), 1, "the large data file still needs the delete file")
}

// incompressibleRows returns a JSON array of n rows that compress poorly, with IDs starting at first.
func incompressibleRows(first, n int) string {
	var b strings.Builder
	b.WriteByte('[')
	for i := range n {
		if i > 0 {
			b.WriteByte(',')
		}
		x := uint64(first+i) * 0x9E3779B97F4A7C15
		fmt.Fprintf(&b, `{"id":%d,"s":"%016x%016x"}`, first+i, x, x*x)
	}
	b.WriteByte(']')
	return b.String()
}

// Files written with an older partition spec are rewritten with the current spec.
func TestCompact_PartitionEvolution(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, evolve := range map[string]func(*table.UpdateSpec){
		"identity": func(u *table.UpdateSpec) { u.AddField("p", iceberg.IdentityTransform{}, "p_id") },
		"bucket":   func(u *table.UpdateSpec) { u.AddField("id", iceberg.BucketTransform{NumBuckets: 16}, "id_bucket") },
		"truncate": func(u *table.UpdateSpec) { u.AddField("s", iceberg.TruncateTransform{Width: 2}, "s_trunc") },
		"void":     func(u *table.UpdateSpec) { u.AddField("s", iceberg.VoidTransform{}, "s_void") },
		"unpartition": func(u *table.UpdateSpec) {
			u.AddField("p", iceberg.IdentityTransform{}, "p_id")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tbl := f.createPartitioned()
			fill := func() {
				for i := range 6 {
					tbl = tabletest.Append(t, tbl, fmt.Sprintf(`[{"id":%d,"s":"käse","p":"a"},{"id":%d,"s":"x/y","p":"b"},{"id":%d,"s":"z","p":"a"},{"id":%d,"s":"q","p":null}]`, 4*i, 4*i+1, 4*i+2, 4*i+3))
				}
			}
			updateSpec := func(apply func(*table.UpdateSpec)) {
				tx := tbl.NewTransaction()
				u := tx.UpdateSpec(true)
				apply(u)
				require.NoError(t, u.Commit())
				next, err := tx.Commit(context.Background())
				require.NoError(t, err)
				tbl = next
			}

			args := []string{"--verify"}
			if name == "unpartition" {
				updateSpec(evolve)
				fill()
				updateSpec(func(u *table.UpdateSpec) { u.RemoveField("p_id") })
			} else {
				fill()
				updateSpec(evolve)
				args = append(args, "--rewrite-all") // By default, files do not move to a finer spec.
			}
			before := tabletest.Rows(t, tbl)

			r := f.compact(args...)
			require.Equal(t, 0, r.code, r.stdout+r.stderr)

			after := f.load()
			require.Equal(t, before, tabletest.Rows(t, after))
			for path, spec := range tabletest.SpecIDsByPath(t, after) {
				require.Equal(t, after.Metadata().DefaultPartitionSpec(), spec, "%s is in the current spec", path)
			}
			require.Equal(t, "nothing-to-do", f.compact().step(t).Status, "the second run finds nothing to do")
		})
	}
}

// TestCompact_CommitFailures covers lost, misleading and negative responses to a commit. A committed
// file must never be deleted.
func TestCompact_CommitFailures(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, c := range map[string]struct {
		rule    func(f *fixture) testenv.Rule
		flags   []string
		code    int
		commits bool // the commit is applied
		kept    bool // the round's files are kept and reported
		reason  string
	}{
		"forwarded, 504": {rule: ruleWithAction(testenv.ForwardThenRespond(504, `{"error":{"message":"gateway","type":"x","code":504}}`)), commits: true},
		"dropped, 500":   {rule: ruleWithAction(testenv.RespondWithoutForward(500, `{"error":{"message":"boom","type":"x","code":500}}`)), code: 5, kept: true},
		"concurrent append": {rule: func(f *fixture) testenv.Rule {
			return testenv.Rule{Before: func(*http.Request) { tabletest.Append(f.t, f.load(), `[{"id":777,"s":"foreign"}]`) }}
		}, flags: []string{"--commit-retry-timeout", "1ms"}, code: 4, reason: "operation append"},
		"forwarded, connection closed": {rule: ruleWithAction(testenv.ForwardThenClose()), commits: true},
		"forwarded, 409":               {rule: ruleWithAction(testenv.ForwardThenRespond(409, `{"error":{"message":"conflict","type":"CommitFailedException","code":409}}`)), commits: true},
		"409, table unchanged":         {rule: ruleWithAction(testenv.RespondWithoutForward(409, `{"error":{"message":"conflict","type":"CommitFailedException","code":409}}`)), code: 4, kept: true},
		"forwarded, truncated 200":     {rule: ruleWithAction(testenv.ForwardThenRespond(200, `{"metadata-lo`)), commits: true},
		"rejected, 403":                {rule: ruleWithAction(testenv.RespondWithoutForward(403, `{"error":{"message":"no","type":"ForbiddenException","code":403}}`)), code: 1, kept: true},
		"forwarded, 403":               {rule: ruleWithAction(testenv.ForwardThenRespond(403, `{"error":{"message":"no","type":"ForbiddenException","code":403}}`)), commits: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tbl := tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)
			before, objects := tabletest.Rows(t, tbl), f.objects()
			rule := c.rule(f)
			match := f.commitMatcher()
			rule.Match = func(r *http.Request) bool { return match(r.Method, r.URL.Path) }
			rule.Times = 1
			f.catalog.Handle(rule)

			r := f.compact(c.flags...)
			require.Equal(t, c.code, r.code, r.stdout+r.stderr)

			step := r.step(t)
			after := f.load()
			if name == "concurrent append" {
				before = append(before, "id=777;s=foreign;")
				slices.Sort(before)
			}
			require.Equal(t, before, tabletest.Rows(t, after), "no row is lost and no committed file deleted")
			require.Equal(t, c.commits, len(tabletest.Files(t, after)) == 1)
			require.Contains(t, step.Reason, c.reason)
			require.Equal(t, 1, f.commitCount(), "the commit must not be replayed")

			if c.kept {
				require.NotEmpty(t, step.Kept)
				require.Subset(t, f.objects(), step.Kept, "the reported files must be kept")
			}
			if c.code != 0 && !c.kept {
				added := slices.DeleteFunc(f.objects(), func(k string) bool { return slices.Contains(objects, k) || strings.Contains(k, "metadata") })
				if name == "concurrent append" {
					require.Len(t, added, 1, "only the concurrently appended file is new")
				} else {
					require.Empty(t, added, "the round's files must be deleted")
				}
			}
			if c.commits {
				require.True(t, step.Rounds[0].Found)
			}
			require.True(t, f.isClaimFree())
		})
	}
}

func ruleWithAction(a testenv.Action) func(*fixture) testenv.Rule {
	return func(*fixture) testenv.Rule { return testenv.Rule{Action: a} }
}

// A no-op acquires no claim, creates no snapshot, exits with 0 and reports a reason.
func TestCompact_NothingToDo(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, fill := range map[string]func(*testing.T, *table.Table) *table.Table{
		"no snapshot": func(_ *testing.T, tbl *table.Table) *table.Table { return tbl },
		"no rows":     func(t *testing.T, tbl *table.Table) *table.Table { return tabletest.Append(t, tbl, `[]`) },
		"one file": func(t *testing.T, tbl *table.Table) *table.Table {
			return tabletest.Append(t, tbl, tabletest.SequentialRows(0, 5))
		},
		"all files near the target size": func(t *testing.T, tbl *table.Table) *table.Table {
			for i := range 6 {
				tbl = tabletest.Append(t, tbl, incompressibleRows(4000*i, 4000))
			}
			return tbl
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tbl := fill(t, f.create(props(table.WriteTargetFileSizeBytesKey, "80000")))

			// Hold the claim, so that the run would time out if it tried to acquire it.
			held, err := f.openClaimer().Acquire(context.Background(), f.claimKey(), claim.AcquireOptions{})
			require.NoError(t, err)
			defer func() { require.NoError(t, held.Release(context.Background())) }()

			r := f.compact("--claim-timeout", "1s")
			require.Equal(t, 0, r.code, r.stdout+r.stderr)
			step := r.step(t)
			require.Equal(t, "nothing-to-do", step.Status)
			require.NotEmpty(t, step.Reason)
			require.Equal(t, tbl.MetadataLocation(), f.load().MetadataLocation())
		})
	}

	t.Run("second run", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t)
		tabletest.AppendFilesInOneCommit(t, f.create(), 20, 5)
		require.Equal(t, "done", f.compact().step(t).Status)
		location := f.load().MetadataLocation()
		require.Equal(t, "nothing-to-do", f.compact().step(t).Status)
		require.Equal(t, location, f.load().MetadataLocation())
	})

	t.Run("twenty files at 0.4 times the target size", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t)
		tbl := f.create()
		for i := range 20 {
			tbl = tabletest.Append(t, tbl, incompressibleRows(1000*i, 1000))
		}
		size := tabletest.LargestFileSize(t, tbl)
		before := tabletest.Rows(t, tbl)

		r := f.compact("--target-file-size", fmt.Sprint(size*10/4))
		require.Equal(t, 0, r.code, r.stdout+r.stderr)

		n := len(tabletest.Files(t, f.load()))
		require.True(t, n == 8 || n == 9, "got %d files, want 8 or 9", n)
		require.Equal(t, before, tabletest.Rows(t, f.load()))
		require.Equal(t, "nothing-to-do", f.compact("--target-file-size", fmt.Sprint(size*10/4)).step(t).Status)
	})
}

// When two processes start together, one compacts the table and the other finds nothing to do.
func TestCompact_ConcurrentRuns(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFilesInOneCommit(t, f.create(), 20, 5)
	before := tabletest.Rows(t, tbl)
	snapshots := len(tbl.Metadata().Snapshots())

	a, b := f.start(f.compactArgs()...), f.start(f.compactArgs()...)
	ra, rb := a.result(time.Minute), b.result(time.Minute)
	require.Equal(t, 0, ra.code, ra.stderr)
	require.Equal(t, 0, rb.code, rb.stderr)

	statuses := []string{ra.step(t).Status, rb.step(t).Status}
	slices.Sort(statuses)
	require.Equal(t, []string{"done", "nothing-to-do"}, statuses)
	after := f.load()
	require.Len(t, after.Metadata().Snapshots(), snapshots+1, "exactly one snapshot must be committed")
	require.Equal(t, before, tabletest.Rows(t, after))
}

// A corrupt or missing input file is reported. All other files are still compacted, and no file is deleted.
func TestCompact_CorruptInput(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for _, fault := range []string{"truncated", "missing"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
			tbl := f.createPartitioned(icebergcatalog.WithPartitionSpec(&spec))
			for i := range 6 {
				tbl = tabletest.Append(t, tbl, fmt.Sprintf(`[{"id":%d,"s":"x","p":"good"},{"id":%d,"s":"y","p":"bad"}]`, 2*i, 2*i+1))
			}
			bad := slices.DeleteFunc(tabletest.Files(t, tbl), func(p string) bool { return !strings.Contains(p, "p=bad") })
			require.Len(t, bad, 6)
			f.corruptObject(bad[2], fault == "missing")
			objects := f.dataObjects()

			r := f.compact()
			require.Equal(t, 3, r.code, r.stdout+r.stderr)

			step := r.step(t)
			require.Len(t, step.Skipped, 1)
			require.Equal(t, "file "+bad[2], step.Skipped[0].Subject)
			require.Contains(t, step.Skipped[0].Reason, "run compactor check")
			require.NotContains(t, step.Skipped[0].Reason, "\n")
			require.Equal(t, 11, step.Rewritten.FilesIn)
			require.Equal(t, 2, step.Rewritten.FilesOut)
			require.Subset(t, f.dataObjects(), objects, "nothing is removed")
			require.Len(t, f.dataObjects(), len(objects)+2, "the first attempt left nothing behind")
			require.True(t, f.isClaimFree())
		})
	}
}

// corruptObject truncates or removes an object without updating the table's metadata.
func (f *fixture) corruptObject(path string, remove bool) {
	f.t.Helper()
	fio, err := f.load().FS(context.Background())
	require.NoError(f.t, err)
	if remove {
		require.NoError(f.t, fio.Remove(path))
		return
	}

	file, err := fio.Open(path)
	require.NoError(f.t, err)
	content, err := io.ReadAll(file)
	require.NoError(f.t, err)
	require.NoError(f.t, file.Close())

	out, err := fio.(fileCreator).Create(path)
	require.NoError(f.t, err)
	_, err = io.Copy(out, bytes.NewReader(content[:len(content)/2]))
	require.NoError(f.t, err)
	require.NoError(f.t, out.Close())
}

// A commit made while compactor waits for the claim does not cause a conflict, because the table is
// loaded after the claim is acquired.
func TestCompact_CommitWhileQueued(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 20, 2)
	held, err := f.openClaimer().Acquire(context.Background(), f.claimKey(), claim.AcquireOptions{})
	require.NoError(t, err)

	p := f.start(f.compactArgs()...)
	f.waitQueued()
	appended := tabletest.Append(t, f.load(), `[{"id":1000,"s":"while queued"}]`)
	require.NoError(t, held.Release(context.Background()))

	r := p.result(time.Minute)
	require.Equal(t, 0, r.code, r.stderr)
	step := r.step(t)
	require.Equal(t, 21, step.Rewritten.FilesIn)
	after := f.load()
	require.Equal(t, appended.CurrentSnapshot().SnapshotID, *after.CurrentSnapshot().ParentSnapshotID, "the append must be the parent of the compaction")
	require.Len(t, tabletest.Rows(t, after), 41)
	require.Equal(t, 1, f.commitCount())
}
