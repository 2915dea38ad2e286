//go:build long

package guards

// commitGuards protect commits.
var commitGuards = []guard{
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
		snippet:     "s.deleteUncommitted(ctx, tbl, state.written.Created())\n\t\t} else {",
		replacement: "} else {",
		test:        "TestSteps_FaultAtEveryCall/compact:",
	},
	{
		name:        "files that may have been removed as orphans are not committed",
		file:        "pkg/maintenance/commit.go",
		snippet:     "return deadline, checkUncommittedAge(req.writtenAt)",
		replacement: "return deadline, nil",
		test:        "TestCompact_DiscardsOutputsOlderThanOrphanAge",
	},
	{
		name:        "a reload that finds another table leaves the outcome unknown",
		file:        "pkg/maintenance/step.go",
		snippet:     "if err := want.Verify(tbl); err != nil {",
		replacement: "if err := want.Verify(tbl); false {",
		test:        "TestResolve_TableReplaced",
	},
	{
		name:        "a Puffin file with live vectors gets no DELETED entry",
		file:        "internal/iceberg/manifest/puffin.go",
		snippet:     "c.deadPuffins[id] = n == 0",
		replacement: "c.deadPuffins[id] = n >= 0",
		test:        "TestCommit_MarksPuffinFileDeletedWithLastVector",
		pkg:         "pkg/maintenance",
	},
	{
		name:        "credentials do not follow a downgrade from https to http",
		file:        "internal/catalog/rest/downgrade.go",
		snippet:     "if !requiresTLS || ",
		replacement: "if true || !requiresTLS || ",
		test:        "TestREST_RejectsDowngradeToHTTP",
	},
	{
		name:        "processes that name a table differently exclude each other",
		file:        "cmd/compactor/session_claim.go",
		snippet:     "key.UUID = catalog.IdentityOf(tbl).UUID()",
		replacement: "_ = catalog.IdentityOf(tbl)",
		test:        "TestClaimKey_PyIcebergAndOwnConfiguration",
		pkg:         "./cmd/compactor",
	},
}
