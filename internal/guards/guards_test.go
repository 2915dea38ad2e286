//go:build long

// Package guards is a mutation test of compactor's safety checks. It disables each check in turn and
// expects a test to fail.
package guards

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const root = "../.."

// guards lists the safety checks that protect table data, each with a source edit that disables it.
var guards = []struct {
	name        string
	file        string
	snippet     string // Must occur exactly once in file.
	replacement string
	test        string // Pattern for -run, in the package of file or in pkg/maintenance.
}{
	{
		name:        "the claim is verified immediately before a commit",
		file:        "pkg/maintenance/commit.go",
		snippet:     "deadline, err := claim.Verify(ctx)",
		replacement: "deadline, err := time.Now().Add(time.Minute), error(nil)",
		test:        "TestCompact_ClaimLostBeforeCommit",
	},
	{
		name:        "work stops when the claim is lost",
		file:        "pkg/maintenance/step.go",
		snippet:     "err = work(claim.Context(), claim, &rep)",
		replacement: "err = work(ctx, claim, &rep)",
		test:        "TestCompact_StopsWhenClaimIsLost",
	},
	{
		name:        "a commit asserts the head that was loaded under the claim",
		file:        "pkg/maintenance/commit.go",
		snippet:     "if deref(head) == deref(body.SnapshotID) {",
		replacement: "if true {",
		test:        "TestCheckAssertsHead",
	},
	{
		name:        "a commit contains only the updates that its step allows",
		file:        "pkg/maintenance/commit.go",
		snippet:     "if !c.allows(u.Action(), body.Ref) {",
		replacement: "if false {",
		test:        "TestCheckUpdates_SnapshotChange",
	},
	{
		name:        "an ambiguous commit is resolved by reloading the table",
		file:        "pkg/maintenance/resolve.go",
		snippet:     "case applied:",
		replacement: "case applied && false:",
		test:        "TestSteps_FaultAtEveryCall/compact:",
	},
	{
		name:        "new files are deleted only if the commit definitely failed",
		file:        "pkg/maintenance/round.go",
		snippet:     "if res.notApplied {",
		replacement: "if true {",
		test:        "TestSteps_FaultAtEveryCall/compact:.*catalog",
	},
	{
		name:        "the files of a failed round are deleted",
		file:        "pkg/maintenance/round.go",
		snippet:     "s.deleteUncommitted(ctx, tbl, state.written.Paths())\n\t\t} else {",
		replacement: "} else {",
		test:        "TestSteps_FaultAtEveryCall/compact:",
	},
	{
		name:        "output rows equal input rows minus deleted rows",
		file:        "pkg/rewrite/check.go",
		snippet:     "if counted && in-deleted != out {",
		replacement: "if counted && in-deleted != out && false {",
		test:        "TestCheck_DetectsDroppedRow",
	},
	{
		name:        "a delete file is removed only if it applies to no remaining data file",
		file:        "pkg/rewrite/unuseddeletes.go",
		snippet:     "if !slices.ContainsFunc(referenced, func(path string) bool { return snapshot.ByPath[path] != nil && !d.rewritten[path] }) {",
		replacement: "if len(referenced) >= 0 {",
		test:        "TestRewrite_KeepsSharedDeleteFile",
	},
	{
		name:        "a group is not rebased if another writer removed its input",
		file:        "pkg/rewrite/rebase.go",
		snippet:     "if live == nil || live.Sequence != f.SequenceNumber {",
		replacement: "if live == nil {\n\t\treturn f.Applied, nil\n\t}\n\tif false {",
		test:        "TestRebase_DropsConflictingGroups",
	},
	{
		name:        "branches and tags are checked again before expiration",
		file:        "pkg/maintenance/expire.go",
		snippet:     "current.Metadata()); difference != \"\" {",
		replacement: "current.Metadata()); false {",
		test:        "TestExpire_DetectsConcurrentTag",
	},
	{
		name:        "expiration deletes nothing outside the table's directories",
		file:        "pkg/maintenance/removal.go",
		snippet:     "if parsePath(p).isConfinedTo(s.ownDirs) && !s.inOtherTable(p) {",
		replacement: "if true {",
		test:        "TestExpire_KeepsExternalFiles",
	},
	{
		name:        "delete files are kept if their data file's path may be corrupt",
		file:        "pkg/rewrite/unuseddeletes.go",
		snippet:     "return d.checkUnknownPaths(ctx, removed)",
		replacement: "return nil",
		test:        "TestCorruptPath_KeepsDeleteFiles",
	},
	{
		name:        "data files are kept if their path in a newer manifest may be corrupt",
		file:        "pkg/maintenance/reachability.go",
		snippet:     "err = manifest.CheckCorruptPaths(ctx, storage, live, paths)",
		replacement: "_, _ = live, paths",
		test:        "TestCorruptPath_HaltsExpiration",
	},
	{
		name:        "a manifest's file counts match the manifest list",
		file:        "internal/manifest/read.go",
		snippet:     "if hasCounts && (added",
		replacement: "if false && hasCounts && (added",
		test:        "TestReader_ChecksFileCounts",
	},
	{
		name:        "orphan removal enforces a minimum age",
		file:        "pkg/maintenance/orphans.go",
		snippet:     "if s.opts.OlderThan < MinOrphanAge && !s.opts.RiskInFlight {",
		replacement: "if false {",
		test:        "TestOrphans_KeepsInFlightFiles",
	},
	{
		name:        "files that may have been removed as orphans are not committed",
		file:        "pkg/maintenance/commit.go",
		snippet:     "return deadline, checkUncommittedAge(req.writtenAt)",
		replacement: "return deadline, nil",
		test:        "TestCompact_DiscardsOutputsOlderThanOrphanAge",
	},
	{
		name:        "orphan removal keeps files committed after the listing",
		file:        "pkg/maintenance/orphans.go",
		snippet:     "referenced || isAlias {",
		replacement: "false && (referenced || isAlias) {",
		test:        "TestOrphans_KeepsFileCommittedAfterListing",
	},
	{
		name:        "orphan removal stops if the orphan ratio is too high",
		file:        "pkg/maintenance/orphans.go",
		snippet:     "if n >= ratioCheckMinOrphans && exceedsRatio {",
		replacement: "if false && exceedsRatio {",
		test:        "TestOrphans_RatioLimit",
	},
	{
		name:        "the claim is verified before each batch of deletes",
		file:        "pkg/maintenance/orphans.go",
		snippet:     "deadline, err := claim.Verify(ctx)",
		replacement: "deadline, err := time.Now().Add(time.Minute), error(nil)",
		test:        "TestOrphans_StopsWhenClaimIsLost",
	},
}

// TestGuards_CoveredByTests disables each guard through a build overlay and expects its test to fail.
// It also checks that the documentation lists every guard.
func TestGuards_CoveredByTests(t *testing.T) {
	doc, err := os.ReadFile(filepath.Join(root, "docs/internals/reliability.md"))
	require.NoError(t, err)

	for _, g := range guards {
		t.Run(g.name, func(t *testing.T) {
			require.Contains(t, string(doc), "| "+g.name+" |", "docs/internals/reliability.md")
			path, err := filepath.Abs(filepath.Join(root, g.file))
			require.NoError(t, err)
			source, err := os.ReadFile(path)
			require.NoError(t, err)
			require.Equal(t, 1, strings.Count(string(source), g.snippet), "the snippet must occur exactly once in %s: %s", g.file, g.snippet)

			mutated := filepath.Join(t.TempDir(), "mutated.go")
			require.NoError(t, os.WriteFile(mutated, []byte(strings.Replace(string(source), g.snippet, g.replacement, 1)), 0o600))
			overlay, err := json.Marshal(map[string]map[string]string{"Replace": {path: mutated}})
			require.NoError(t, err)
			overlayPath := filepath.Join(t.TempDir(), "overlay.json")
			require.NoError(t, os.WriteFile(overlayPath, overlay, 0o600))

			test := exec.CommandContext(t.Context(), "go", "test", "-tags", "long,interop", "-vet=off", "-overlay", overlayPath, "-run", g.test, "./"+filepath.Dir(g.file), "./pkg/maintenance")
			test.Dir = root
			out, err := test.CombinedOutput()
			require.Error(t, err, "no test failed with the guard disabled: %s", out)
			require.Contains(t, string(out), "--- FAIL: ", "go test failed, but not because of a test failure")
			t.Logf("%s fails", g.test)
		})
	}
}
