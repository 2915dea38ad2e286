package main

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// Expiration skips a table whose files may be shared, even in a dry run. Compaction still works.
func TestExpire_SkipsTableWithGCDisabled(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(props("gc.enabled", "false")), 3, 2)
	objects := f.objects()

	for _, flags := range [][]string{{"--older-than", "0s"}, {"--older-than", "0s", "--dry-run"}} {
		r := f.runOnTable("expire", flags...)
		require.Equal(t, 3, r.code, r.stdout+r.stderr)
		step := r.step(t)
		require.Equal(t, "skipped", step.Status)
		require.Contains(t, step.Reason, "gc.enabled")
	}

	require.Equal(t, objects, f.objects())
	require.Equal(t, tbl.MetadataLocation(), f.load().MetadataLocation())
	require.Zero(t, f.commitCount())

	require.Equal(t, 0, f.compact("--min-input-files", "2").code)
	require.Len(t, tabletest.Files(t, f.load()), 1)
}

// When the commit response is lost, files are deleted only if the snapshots are known to have
// expired.
func TestExpire_LostCommitResponse(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, c := range map[string]struct {
		rule    func(f *fixture) testenv.Rule
		flags   []string
		code    int
		expired bool
		reason  string
	}{
		"forwarded, 504": {rule: ruleWithAction(testenv.ForwardThenRespond(504, `{"error":{"message":"gateway","type":"x","code":504}}`)), expired: true},
		"dropped, 500":   {rule: ruleWithAction(testenv.RespondWithoutForward(500, `{"error":{"message":"boom","type":"x","code":500}}`)), code: 5, reason: "the files of the snapshots are kept"},
		"concurrent append": {rule: func(f *fixture) testenv.Rule {
			return testenv.Rule{Before: func(*http.Request) { tabletest.Append(f.t, f.load(), `[{"id":777,"s":"foreign"}]`) }}
		}, flags: []string{"--commit-retry-timeout", "1ms"}, code: 4, reason: "operation append"},
		"forwarded, connection closed": {rule: ruleWithAction(testenv.ForwardThenClose()), expired: true},
		"forwarded, 409":               {rule: ruleWithAction(testenv.ForwardThenRespond(409, `{"error":{"message":"conflict","type":"CommitFailedException","code":409}}`)), expired: true},
		"409, table unchanged":         {rule: ruleWithAction(testenv.RespondWithoutForward(409, `{"error":{"message":"conflict","type":"CommitFailedException","code":409}}`)), code: 4, reason: "the files of the snapshots are kept"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tbl := tabletest.AppendFiles(t, f.create(), 6, 2)
			require.Equal(t, 0, f.compact("--min-input-files", "2").code)
			rows, objects := tabletest.Rows(t, tbl), f.objects()

			rule, match := c.rule(f), f.commitMatcher()
			rule.Match = func(r *http.Request) bool { return match(r.Method, r.URL.Path) }
			rule.Times = 1
			f.catalog.Handle(rule)

			r := f.runOnTable("expire", append([]string{"--older-than", "0s"}, c.flags...)...)
			require.Equal(t, c.code, r.code, r.stdout+r.stderr)
			step := r.step(t)
			require.Contains(t, step.Reason, c.reason)

			after := f.load()
			if name == "concurrent append" {
				rows = append(rows, "id=777;s=foreign;")
				slices.Sort(rows)
			}
			require.Equal(t, rows, tabletest.Rows(t, after))
			require.Equal(t, 2, f.commitCount(), "the commit must not be replayed")
			if c.expired {
				require.Len(t, snapshotIDs(after), 1)
				require.True(t, step.Rounds[0].Found)
				require.Len(t, f.dataObjects(), 1, "the files were deleted")
			} else {
				require.Subset(t, f.objects(), objects, "no file was deleted")
				require.Greater(t, len(snapshotIDs(after)), 6)
			}
			require.True(t, f.isClaimFree())
		})
	}
}

// Deletion is denied by the object store or disabled by the catalog.
func TestExpire_DeleteDenied(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	setup := func(t *testing.T) (*fixture, []string) {
		t.Helper()
		f := newFixture(t)
		tabletest.AppendFiles(t, f.create(), 6, 2)
		require.Equal(t, 0, f.compact("--min-input-files", "2").code)
		return f, f.objects()
	}

	t.Run("rejected by the object store, then resumed", func(t *testing.T) {
		t.Parallel()
		f, objects := setup(t)
		isDelete := func(r *http.Request) bool {
			return r.Method == "DELETE" || (r.Method == "POST" && r.URL.Query().Has("delete"))
		}
		f.s3.Handle(testenv.Rule{Match: isDelete, Action: testenv.RespondWithoutForward(403,
			`<?xml version="1.0" encoding="UTF-8"?><Error><Code>AccessDenied</Code><Message>no</Message></Error>`)})

		r := f.runOnTable("expire", "--use-trash=false", "--older-than", "0s")
		require.Equal(t, 3, r.code, r.stdout+r.stderr)
		step := r.step(t)
		require.Equal(t, "partial", step.Status)
		require.Len(t, snapshotIDs(f.load()), 1, "the snapshots are expired")
		files := step.Expire.Files
		require.Zero(t, files.Deleted)
		require.Equal(t, 6, files.Failed, "only the data files are attempted, not the manifests that reference them")
		require.Equal(t, files.Planned, files.Failed+files.Left)
		require.NotEmpty(t, files.Failures)
		require.Subset(t, f.objects(), objects)

		f.s3.ClearRules()
		r = f.runOnTable("expire", "--use-trash=false", "--older-than", "0s")
		require.Equal(t, 0, r.code, r.stdout+r.stderr)
		step = r.step(t)
		require.Equal(t, 6, step.Expire.Resumed)
		require.Equal(t, files.Planned, step.Expire.Files.Deleted, "the later run removes the rest")
		f.requireOnlyLiveObjects()
		require.Equal(t, "nothing-to-do", f.runOnTable("expire", "--older-than", "0s").step(t).Status)
	})

	for name, override := range map[string]string{"disabled by the catalog": "false", "with the override": "true"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, objects := setup(t)
			f.injectCatalogConfig("s3.delete-enabled", "false")
			f.env["COMPACTOR_STORAGE_OVERRIDE_DELETE_DISABLED"] = override

			r := f.runOnTable("expire", "--older-than", "0s")
			require.Equal(t, 0, r.code, r.stdout+r.stderr)
			files := r.step(t).Expire.Files
			require.Len(t, snapshotIDs(f.load()), 1, "the metadata is committed")
			if override == "true" {
				require.Equal(t, files.Planned, files.Deleted)
				f.requireOnlyLiveObjects()
				return
			}
			require.Equal(t, files.Planned, files.Left)
			require.Positive(t, files.Left)
			require.Contains(t, files.LeftReason, "--override-delete-disabled true")
			require.Contains(t, r.stderr, `"level":"warn"`)
			require.Subset(t, f.objects(), objects)

			delete(f.env, "COMPACTOR_STORAGE_OVERRIDE_DELETE_DISABLED")
			f.backdateObjects()
			r = f.orphans("--override-delete-disabled", "true")
			require.Equal(t, files.Left, r.orphanStep(t).Orphans.Deleted, "following the advice deletes the files")
			f.requireOnlyLiveObjects()
		})
	}
}

func TestExpire_WaitsForRunningCompaction(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 6, 2)
	rows := tabletest.Rows(t, tbl)

	gate, reached := make(chan struct{}), make(chan struct{})
	match := f.commitMatcher()
	f.catalog.Handle(testenv.Rule{
		Match: func(r *http.Request) bool { return match(r.Method, r.URL.Path) }, Times: 1,
		Before: func(*http.Request) { close(reached) }, Action: testenv.BlockUntil(gate),
	})

	compact := f.start(f.args("compact", "--min-input-files", "2")...)
	select {
	case <-reached:
	case <-time.After(time.Minute):
		t.Fatal("the compaction did not reach its commit")
	}

	expire := f.start(f.args("expire", "--older-than", "0s", "--retain-last", "1")...)
	f.waitQueued()
	close(gate)

	require.Equal(t, 0, compact.wait(time.Minute), compact.stderr)
	r := expire.result(time.Minute)
	require.Equal(t, 0, r.code, r.stderr)
	require.Len(t, r.step(t).Expire.Snapshots, 6, "the snapshots from before the compaction are expired")
	after := f.load()
	require.Len(t, snapshotIDs(after), 1)
	require.Equal(t, rows, tabletest.Rows(t, after), "no file is missing")
	f.requireOnlyLiveObjects()
}

// The catalog drops a concurrently created tag along with its expired snapshot. The snapshot's
// files must be kept, and later steps must report the tag until the operator accepts the loss.
func TestExpire_ConcurrentTag(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 6, 2)
	require.Equal(t, 0, f.compact("--min-input-files", "2").code)
	old, rows := snapshotHistory(tbl)[2], tabletest.Rows(t, tbl)

	match := f.commitMatcher()
	f.catalog.Handle(testenv.Rule{
		Match: func(r *http.Request) bool { return match(r.Method, r.URL.Path) }, Times: 1,
		Before: func(*http.Request) { f.commitUpdates(tagAt("audit-2026", old, 0)) },
	})
	objects := f.objects()

	r := f.runOnTable("expire", "--older-than", "0s")
	require.Equal(t, 4, r.code, r.stdout+r.stderr)
	require.Contains(t, r.step(t).Reason, "tag audit-2026")
	require.Subset(t, f.objects(), objects, "no file of the snapshot is deleted")
	require.True(t, f.isClaimFree())

	r = f.runOnTable("expire", "--older-than", "0s")
	require.Equal(t, "nothing-to-do", r.step(t).Status)
	require.Subset(t, f.objects(), objects, "a later expiration keeps the files")

	f.backdateObjects()
	for _, flags := range [][]string{{"--dry-run"}, {}, {"--accept-lost-ref", "another"}} {
		r = f.runOnTable("orphans", flags...)
		require.Equal(t, 3, r.code, r.stdout+r.stderr)
		require.Contains(t, r.step(t).Reason, "tag audit-2026 was lost because its snapshot "+fmt.Sprint(old)+" expired")
		require.Subset(t, f.objects(), objects, "orphan removal keeps the files")
	}

	r = f.runOnTable("orphans", "--accept-lost-ref", "audit-2026")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
	require.Equal(t, "nothing-to-do", f.runOnTable("orphans").step(t).Status, "the loss needs to be accepted only once")
	require.NotContains(t, f.runOnTable("expire", "--older-than", "0s").stdout, "audit-2026")
	f.requireOnlyLiveObjects()
}
