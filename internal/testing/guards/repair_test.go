//go:build long

package guards

// repairGuards protect the rows that check, repair and the conversion of equality deletes could lose or restore.
var repairGuards = []guard{
	{
		name:        "a failed request does not count as a missing file",
		file:        "internal/check/storage.go",
		snippet:     "if errors.Is(err, fs.ErrNotExist) {",
		replacement: "if err != nil {",
		test:        "TestTable_FailedRequestsAreNotErrors",
	},
	{
		name:        "a file that lacks its columns is not accepted as intact",
		file:        "internal/check/overwrite.go",
		snippet:     "if !slices.Contains(ids, id) {",
		replacement: "if false {",
		test:        "TestRepair_LeavesFileWithOtherColumns",
		pkg:         "internal/step/repair",
	},
	{
		name:        "repair commits nothing on outdated metadata",
		file:        "internal/step/repair/safety.go",
		snippet:     "case f.Kind == check.StalePointer && f.Severity == check.Error:",
		replacement: "case false:",
		test:        "TestRepair_StopsOnStalePointer",
	},
	{
		name:        "repair drops no files if too many are missing",
		file:        "internal/step/repair/safety.go",
		snippet:     "case ratio > limit:",
		replacement: "case false:",
		test:        "TestRepair_MissingRatio",
	},
	{
		name:        "repair drops no files after an incomplete check",
		file:        "internal/step/repair/safety.go",
		snippet:     "case incomplete && limit < 1:",
		replacement: "case incomplete && false:",
		test:        "TestRepair_ConfirmsUnderTheClaim",
	},
	{
		name:        "repair drops no files of a volume that may be unmounted",
		file:        "internal/step/repair/safety.go",
		snippet:     "case unmounted != \"\" && limit < 1:",
		replacement: "case false:",
		test:        "TestRepair_UnmountedDirectory",
	},
	{
		name:        "repair confirms under the claim that files are still missing",
		file:        "internal/step/repair/safety.go",
		snippet:     "if !needsConfirmation(f) || p.previous.confirmed[f.File] {",
		replacement: "if true {",
		test:        "TestRepair_ConfirmsUnderTheClaim",
	},
	{
		name:        "repair writes no DELETED entry for a path that is still live",
		file:        "internal/step/repair/stage.go",
		snippet:     "case planned.removal == removedDuplicate:",
		replacement: "case false:",
		test:        "TestRepair_EveryCorruption/v2",
	},
	{
		name:        "converted deletes are read back",
		file:        "internal/engine/convert.go",
		snippet:     "if !rows.Equal(deleted[path]) {",
		replacement: "if !rows.Equal(deleted[path]) && false {",
		test:        "TestConvertDeletes_DetectsWrongRow",
	},
	{
		name:        "an equality delete stays while an unconverted data file needs it",
		file:        "internal/iceberg/snapshot/coverage.go",
		snippet:     "return uncovered.Needs(tbl.Metadata(), d) }",
		replacement: "return false }",
		test:        "TestConvert_ConcurrentCommits/compaction",
		pkg:         "internal/step/compact",
	},
	{
		name:        "a conversion starts over after a rollback",
		file:        "internal/iceberg/snapshot/coverage.go",
		snippet:     "if !c.HoldsIn(tbl) {",
		replacement: "if c.files == nil {",
		test:        "TestConvert_RollbackBetweenBatches",
		pkg:         "internal/step/compact",
	},
	{
		name:        "a conversion merges a concurrent deletion vector",
		file:        "internal/engine/convert_rebase.go",
		snippet:     "if table.IsDeletionVector(o.deletes) && !sameDeletes(current, o.file.Applied) {",
		replacement: "if false {",
		test:        "TestConvert_ConcurrentCommits/position",
		pkg:         "internal/step/compact",
	},
	{
		name:        "a conversion is not committed as a replace",
		file:        "internal/engine/convert_rebase.go",
		snippet:     "Operation: conversionOperation(tbl)}",
		replacement: "Operation: table.OpReplace}",
		test:        "TestConvert_ReplacesEqualityDeletes",
		pkg:         "internal/step/compact",
	},
}
