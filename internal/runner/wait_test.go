package runner_test

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/commit"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

const day = 24 * time.Hour

func (h hintedTable) setProperty(key, value string) {
	h.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{key: value}))
}

// startAudit replaces the audit branch with one that is a new write ahead of main.
func (h hintedTable) startAudit() {
	h.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
	h.AppendToBranch(steptest.AuditBranch, 900)
}

// runAll is like "compactor run --all".
func (h hintedTable) runAll(o maintenance.RunOptions) error {
	_, err := h.Maintainer().Run(h.T.Context(), maintenance.Tables{All: true}, o)
	return err
}

// requireOverdue expects a run to exit with code 3 and to leave main alone. It returns the message.
func (h hintedTable) requireOverdue() string {
	h.T.Helper()
	head := history.Head(h.Load())
	err := h.runAll(maintenance.RunOptions{})
	require.ErrorContains(h.T, err, "work has been due for over 79 hours")
	require.Equal(h.T, 3, outcome.Of(err).ExitCode)
	require.Equal(h.T, head, history.Head(h.Load()))
	return err.Error()
}

func TestWait_CountsFromWhenTheWorkIsDue(t *testing.T) {
	t.Parallel()
	for name, losesHint := range map[string]bool{"with a hint": false, "from the history alone": true} {
		h := newHintedTable(t, steptest.Options{}, 2, false)
		h.commit(h.fullFiles(1)...)
		h.setProperty("compactor.branch", "dropped")
		pass := func(d time.Duration) {
			h.wait(d)
			if losesHint {
				require.NoError(t, os.RemoveAll(h.hintPath))
			}
		}

		pass(30 * day)
		require.NoError(t, h.runAll(maintenance.RunOptions{}), "%s: nothing is due", name)

		for first := 1; first < 20; first += 10 {
			h.appendSmallFiles(first)
			require.NoError(t, h.runAll(maintenance.RunOptions{}), name)
			pass(3 * day)
			require.NoError(t, h.runAll(maintenance.RunOptions{}), name)
			pass(day)
			h.requireOverdue()

			// Manual maintenance starts the count again.
			_, err := h.Maintainer().Apply(t.Context(), maintenance.Tables{All: true}, maintenance.CompactOptions{Branch: table.MainBranch},
				maintenance.ManifestsOptions{Branch: table.MainBranch})
			require.NoError(t, err)
			require.NoError(t, h.runAll(maintenance.RunOptions{}), name)
		}
	}
}

func TestWait_IsLoudIfEveryRunMeetsAnAudit(t *testing.T) {
	t.Parallel()
	h := newBranchedTable(t)
	h.wait(30 * day) // Old work alone is no reason.

	for night := range 5 {
		h.AppendToBranch(steptest.AuditBranch, 10+3*night)
		if night < 4 {
			require.NoError(t, h.runAll(maintenance.RunOptions{}), "night %d", night)
		} else {
			require.Contains(t, h.requireOverdue(), "outside of your audits")
		}
		h.PointRef(table.MainBranch, table.BranchRef, steptest.AuditBranch)
		h.wait(day)
	}

	require.Equal(t, outcome.Done, h.run()[result.StepCompact].Status, "the printed advice")
	h.appendSmallFiles(100)
	h.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
	h.AppendToBranch(steptest.AuditBranch, 110)
	require.NoError(t, h.runAll(maintenance.RunOptions{}), "the next wait is new")
}

// No run sees the table between the manual command and the next audit.
func TestWait_RestartsAfterACompactionByHand(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		byHand   maintenance.Step
		restarts bool
	}{
		"compact":   {maintenance.CompactOptions{}, true},
		"manifests": {maintenance.ManifestsOptions{}, false},
	} {
		h := newBranchedTable(t)
		h.appendSmallFiles(10)
		h.appendSmallFiles(20)
		h.startAudit()
		h.run()
		h.wait(4 * day)
		h.startAudit()
		h.requireOverdue()

		rep, err := h.Apply(test.byHand)
		require.NoError(t, err, name)
		require.Equal(t, outcome.Done, rep.Status, name)
		h.appendSmallFiles(30)
		h.startAudit()
		if test.restarts {
			require.NoError(t, h.runAll(maintenance.RunOptions{}))

			// The new wait outlives the compaction's snapshot.
			h.Settings["defaults.expire.older_than"] = "0"
			_, err = h.Apply(maintenance.ExpireOptions{})
			require.NoError(t, err)
			h.wait(3 * day)
			require.NoError(t, h.runAll(maintenance.RunOptions{}))
			h.wait(day)
			h.startAudit()
		}
		h.requireOverdue()
	}
}

func TestWait_FewManifestsAreQuiet(t *testing.T) {
	t.Parallel()
	h := newHintedTable(t, steptest.Options{}, 2, false)
	written := 0
	publishUpTo := func(manifests int) {
		for ; written < manifests; written++ {
			h.commit(h.write(1000*written, fullRows))
		}
		h.startAudit()
		require.Equal(t, outcome.LimitationUnpublishedBranch, h.run()[result.StepManifests].Limitation)
		h.wait(4 * day)
		h.startAudit()
	}

	for _, manifests := range []int{11, 99} {
		publishUpTo(manifests)
		require.NoError(t, h.runAll(maintenance.RunOptions{}), "%d manifests", manifests)
	}
	publishUpTo(100)
	h.requireOverdue()
}

func TestWait_BranchSettingNeglectsMain(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(hintedTable){
		"does not exist":             func(h hintedTable) { h.CommitUpdates(table.NewRemoveSnapshotRefUpdate(steptest.AuditBranch)) },
		"can no longer be published": func(h hintedTable) { h.AppendToBranch(table.MainBranch, 20) },
	} {
		for advice, follow := range map[string]func(hintedTable){
			"remove that setting":         func(h hintedTable) { h.CommitUpdates(table.NewRemovePropertiesUpdate([]string{"compactor.branch"})) },
			"run ns.events --branch main": func(h hintedTable) { require.NoError(t, h.runAll(maintenance.RunOptions{Branch: table.MainBranch})) },
		} {
			h := newBranchedTable(t)
			h.setProperty("compactor.branch", steptest.AuditBranch)
			h.run()
			h.wait(30 * day)
			require.NoError(t, h.runAll(maintenance.RunOptions{}), "the compaction awaits the next publish")

			change(h)
			h.wait(4 * day)
			message := h.requireOverdue()
			require.Contains(t, message, "table property compactor.branch")
			require.Contains(t, message, name)
			require.Contains(t, message, advice)
			require.NoError(t, h.runAll(maintenance.RunOptions{Branch: steptest.AuditBranch}), "a job for one branch ignores main")

			follow(h)
			require.NoError(t, h.runAll(maintenance.RunOptions{}), advice)
			require.Equal(t, result.StepCompact, history.StepOf(h.Load().CurrentSnapshot()), advice)
		}
	}
}

func TestWait_JobsReplaceTheCompactedBranch(t *testing.T) {
	t.Parallel()
	for _, interval := range []time.Duration{day, 7 * day} {
		h := newBranchedTable(t)
		h.setProperty("write.wap.enabled", "true")
		h.setProperty("compactor.branch", steptest.AuditBranch)
		firstID := 0
		runJob := func(replacesBranch bool) {
			h.wait(interval)
			if replacesBranch {
				h.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
			}
			for range 3 {
				firstID += 10
				h.AppendToBranch(steptest.AuditBranch, firstID)
			}
			h.PointRef(table.MainBranch, table.BranchRef, steptest.AuditBranch)
		}

		for range 5 {
			require.NoError(t, h.runAll(maintenance.RunOptions{}), "a reused branch publishes its compactions")
			runJob(false)
		}

		for elapsed := time.Duration(0); elapsed < 4*day; elapsed += interval {
			require.NoError(t, h.runAll(maintenance.RunOptions{}))
			runJob(true)
		}
		require.Contains(t, h.requireOverdue(), "CREATE BRANCH IF NOT EXISTS")

		runJob(false)
		require.NoError(t, h.runAll(maintenance.RunOptions{}), "the printed advice")
	}
}

func TestWait_ForACommitThatTheCatalogLacks(t *testing.T) {
	t.Parallel()
	h := newHintedTable(t, steptest.Options{}, 2, false)
	h.appendSmallFiles(0)
	tabletest.AppendFiles(t, h.InSecondCatalog().Load(), 1, 2)
	require.Equal(t, outcome.LimitationUnregisteredCommit, h.run()[result.StepCompact].Limitation)

	h.ageHint(8 * day)
	require.NoError(t, h.runAll(maintenance.RunOptions{}), "a weekly write would end the wait")

	h.ageHint(7 * day)
	err := h.runAll(maintenance.RunOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	advice := regexp.MustCompile(`--discard-commit (\S+json)`).FindStringSubmatch(err.Error())
	require.NotNil(t, advice, err)

	_, err = h.Apply(maintenance.RepairOptions{DiscardCommits: advice[1:]})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, h.run()[result.StepCompact].Status)
}

func TestWait_ForReplication(t *testing.T) {
	t.Parallel()
	h := newBranchedTable(t)
	h.wait(30 * day) // Old work alone is no reason.
	h.Commit.MaxAttempts = 3
	h.Claim.AckAge = time.Nanosecond
	h.Claim.Lag = func() time.Duration { return time.Millisecond }
	require.Equal(t, outcome.LimitationReplicationLag, h.run()[result.StepCompact].Limitation)

	h.wait(3 * day)
	require.NoError(t, h.runAll(maintenance.RunOptions{}))

	// A run that has no time to get the claim says nothing about the lag.
	claimer := h.Commit.Claimer
	h.Commit.Claimer = outOfTime{}
	require.Equal(t, outcome.Deferred, h.run()[result.StepCompact].Status)
	h.Commit.Claimer = claimer

	h.wait(day)
	require.Regexp(t, "replication between the nodes lags by over five seconds: skipped$", h.requireOverdue())

	h.Claim.AckAge = 0
	h.Claim.Lag = nil
	require.Equal(t, outcome.Done, h.run()[result.StepCompact].Status)
}

// outOfTime is a claimer whose wait always ends at --max-duration.
type outOfTime struct{}

func (outOfTime) Acquire(context.Context, commit.ClaimRequest) (commit.Claim, error) {
	return nil, runner.ErrMaxDuration
}

func TestInspect_ShowsPostponedWork(t *testing.T) {
	t.Parallel()
	for reason, props := range map[string]iceberg.Properties{
		"is ahead of main": {"owner": "audited"},
		"does not exist":   {"compactor.branch": "dropped"},
		"":                 {"write.wap.enabled": "true"},
	} {
		h := newBranchedTable(t)
		h.CommitUpdates(table.NewSetPropertiesUpdate(props))
		if props["owner"] == "audited" {
			h.startAudit()
		}
		h.CreateTable(table.Identifier{"ns", "other"})

		rep, err := h.Maintainer().Inspect(t.Context(), maintenance.Tables{All: true}, maintenance.InspectOptions{})
		require.NoError(t, err)
		var page bytes.Buffer
		require.NoError(t, rep.WriteHTML(&page))
		overview, _, _ := bytes.Cut(page.Bytes(), []byte(`class="card table"`))

		require.Len(t, rep.Tables, 2)
		postponed := append(rep.Tables[0].Postponed, rep.Tables[1].Postponed...)
		if reason == "" {
			require.Empty(t, postponed)
			require.NotContains(t, string(overview), "postponed")
			continue
		}
		require.Equal(t, []string{result.StepCompact}, postponed)
		require.Contains(t, string(overview), reason)

		encoded, err := json.Marshal(rep)
		require.NoError(t, err)
		require.Contains(t, string(encoded), `"files_before":3,"files_after":1`, "the estimate shows what the wait prevents")
	}
}
