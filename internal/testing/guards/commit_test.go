//go:build long

package guards

// commitGuards protect commits.
var commitGuards = []guard{
	{
		name:        "the claim is verified immediately before a commit",
		file:        "internal/commit/send.go",
		snippet:     "deadline, err := r.hold.verify(ctx)",
		replacement: "deadline, err := time.Now().Add(time.Minute), error(nil)",
		test:        "TestCompact_ClaimLostBeforeCommit",
	},
	{
		name:        "work stops when the claim is lost",
		file:        "internal/commit/round.go",
		snippet:     "newHold(r.stepCtx, claim, s.Log, r.cancelWork)",
		replacement: "newHold(r.stepCtx, claim, s.Log, func(error) {})",
		test:        "TestCompact_StopsWhenClaimIsLost",
	},
	{
		name:        "a commit asserts the head that was loaded under the claim",
		file:        "internal/commit/checks.go",
		snippet:     "if reflect.DeepEqual(head, body.SnapshotID) {",
		replacement: "if reflect.DeepEqual(head, head) {",
		test:        "TestCheckAssertsHead",
	},
	{
		name:        "a commit contains only the updates that its step allows",
		file:        "internal/commit/checks.go",
		snippet:     "if !c.Allows(u.Action()) {",
		replacement: "if false {",
		test:        "TestCheckUpdates_SnapshotChange",
	},
	{
		name:        "an ambiguous commit is resolved by reloading the table",
		file:        "internal/commit/resolve.go",
		snippet:     "case applied:",
		replacement: "case applied && false:",
		test:        "TestSteps_FaultAtEveryCall/compact:",
	},
	{
		name:        "new files are deleted only if the commit definitely failed",
		file:        "internal/commit/transaction.go",
		snippet:     "files.Created(), t.inDoubt == nil",
		replacement: "files.Created(), true",
		test:        "TestSteps_FaultAtEveryCall/compact:.*catalog",
	},
	{
		name:        "the files of a failed round are deleted",
		file:        "internal/commit/transaction.go",
		snippet:     "if isCertain && len(unused) > 0 {",
		replacement: "if isCertain && t.applied != nil {",
		test:        "TestSteps_FaultAtEveryCall/compact:",
	},
	{
		name:        "files that may have been removed as orphans are not committed",
		file:        "internal/commit/send.go",
		snippet:     "return deadline, CheckFileAge(r.writtenAt)",
		replacement: "return deadline, nil",
		test:        "TestCompact_DiscardsOutputsOlderThanOrphanAge",
	},
	{
		name:        "a reload that finds another table leaves the outcome unknown",
		file:        "internal/commit/session.go",
		snippet:     "if err := s.identity.Verify(tbl); err != nil {",
		replacement: "if err := s.identity.Verify(tbl); false {",
		test:        "TestResolve_TableReplaced",
	},
	{
		name:        "a Puffin file with live vectors gets no DELETED entry",
		file:        "internal/iceberg/manifest/puffin.go",
		snippet:     "c.deadPuffins[id] = n == 0",
		replacement: "c.deadPuffins[id] = n >= 0",
		test:        "TestCommit_MarksPuffinFileDeletedWithLastVector",
		pkg:         "internal/step/compact",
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
