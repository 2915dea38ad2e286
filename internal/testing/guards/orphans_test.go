package guards

// orphansGuards protect live files from orphan removal.
var orphansGuards = []guard{
	{
		name:        "orphan removal enforces a minimum age",
		file:        "internal/gc/orphans.go",
		snippet:     "if o.opts.OlderThan < MinOrphanAge && !o.opts.RiskInFlight {",
		replacement: "if false {",
		test:        "TestOrphans_KeepsInFlightFiles",
	},
	{
		name:        "orphan removal keeps files committed after the listing",
		file:        "internal/gc/orphans_delete.go",
		snippet:     "return referenced || isAlias",
		replacement: "return false && (referenced || isAlias)",
		test:        "TestOrphans_KeepsFileCommittedAfterListing",
		pkg:         "internal/step/orphans",
	},
	{
		name:        "orphan removal stops if the orphan ratio is too high",
		file:        "internal/gc/orphans.go",
		snippet:     "if n >= ratioCheckMinOrphans && exceedsRatio {",
		replacement: "if false && exceedsRatio {",
		test:        "TestOrphans_RatioLimit",
	},
	{
		name:        "the claim is verified before each batch of deletes",
		file:        "internal/commit/round.go",
		snippet:     "deadline, err := h.verify(ctx)",
		replacement: "deadline, err := time.Now().Add(time.Minute), error(nil)",
		test:        "TestOrphans_StopsWhenClaimIsLost",
		pkg:         "internal/step/orphans",
	},
	{
		name:        "orphan removal deletes only the kinds of file that Iceberg writes",
		file:        "internal/gc/orphans_otherfiles.go",
		snippet:     "if o.opts.IncludeOtherFiles {",
		replacement: "if true {",
		test:        "TestOrphans_KeepsOtherKindsOfFile",
	},
	{
		name:        "an orphan is kept unless it is in the trash",
		file:        "internal/gc/orphans_trash.go",
		snippet:     "case cause == nil:",
		replacement: "case true:",
		test:        "TestTrash_KeepsFileThatCannotBeCopied",
		pkg:         "internal/trash",
	},
	{
		name:        "the trash keeps a file that the table needs",
		file:        "internal/trash/purge.go",
		snippet:     "if needed > 0 {",
		replacement: "if false {",
		test:        "TestTrash_KeepsFileThatAnOlderSnapshotNeeds",
	},
	{
		name:        "a later policy does not shorten a grace period",
		file:        "internal/trash/purge.go",
		snippet:     "cmp.Or(r.gracePeriod, p.opts.GracePeriod)",
		replacement: "cmp.Or(p.opts.GracePeriod, r.gracePeriod)",
		test:        "TestTrash_KeepsItsDueDate",
	},
	{
		name:        "a missing live file stops orphan removal",
		file:        "internal/gc/orphans_missing.go",
		snippet:     "if inHeads.example != \"\" {",
		replacement: "if false {",
		test:        "TestOrphans_SkipsTableWithMissingFiles",
	},
	{
		name:        "the files of a dropped table are kept",
		file:        "internal/gc/orphans_othertables.go",
		snippet:     "isKept := protected.contains(f.Path)",
		replacement: "isKept := false && protected.contains(f.Path)",
		test:        "TestDroppedTables_AreKeptUntilThePolicyTrashesThem",
		pkg:         "cmd/compactor",
	},
}
