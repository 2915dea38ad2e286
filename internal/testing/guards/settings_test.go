package guards

// settingsGuards keep a setting that has no effect from costing data.
var settingsGuards = []guard{
	{
		name:        "an empty retention is invalid",
		file:        "internal/config/file.go",
		snippet:     "case v.Kind == yaml.ScalarNode && sc.needsValue(full):",
		replacement: "case false:",
		test:        "TestRetention_RejectsEmptyValue",
	},
	{
		name:        "a key cannot be given both with dots and nested",
		file:        "internal/config/file.go",
		snippet:     "case hasValue && isRepeated:",
		replacement: "case false && isRepeated:",
		test:        "TestRetention_RejectsKeyGivenDottedAndNested",
	},
	{
		name:        "an ignored variable stops the steps that it could govern",
		file:        "internal/config/variables.go",
		snippet:     "if len(keys) > 0 {",
		replacement: "if len(keys) < 0 {",
		test:        "TestVariables_StopTheStepsThatTheyCouldGovern",
	},
	{
		name:        "a variable for a dry run stops a real run",
		file:        "internal/config/variables.go",
		snippet:     "case name == flagDryRun && m.src.CommandFlags[name] != nil:",
		replacement: "case false:",
		test:        "TestVariables_RejectDryRun",
	},
	{
		name:        "a file that is set aside stops the steps that it governs",
		file:        "internal/config/unusedfile.go",
		snippet:     "if len(keys) == 0 {",
		replacement: "if len(keys) >= 0 {",
		test:        "TestSetAside_StopsWhatTheFileGoverns",
	},
	{
		name:        "a misnamed file stops the steps that it governs",
		file:        "internal/config/discover.go",
		snippet:     "m.checkUnreadFiles(dirs, path, raw)",
		replacement: "",
		test:        "TestUnreadFiles_StopWhatTheyGovern",
	},
	{
		name:        "an unknown property stops its table's deletions",
		file:        "internal/config/policy.go",
		snippet:     "if key == keyDeletions && (",
		replacement: "if false && (",
		test:        "TestCheckTable_UnknownPropertyScope",
	},
	{
		name:        "a pattern that narrowly misses a table stops its deletions",
		file:        "internal/runner/nearmiss.go",
		snippet:     "if len(found) == 0 {",
		replacement: "if len(found) >= 0 {",
		test:        "TestMaintainer_IgnoredSettingStopsExpiration",
		pkg:         "pkg/maintenance",
	},
	{
		name:        "a rename does not drop a table's retention",
		file:        "internal/runner/rename.go",
		snippet:     "t.hint.renamed",
		replacement: "nil",
		test:        "TestRename_KeepsTheRetention",
		pkg:         "cmd/compactor",
	},
	{
		name:        "a typo does not drop a table's retention",
		file:        "internal/runner/nearmiss.go",
		snippet:     "policyName(ident)); meant != \"\" {",
		replacement: "policyName(ident)); false {",
		test:        "TestTypo_StopsOnlyTheDeletionsThatTheEntryWouldPrevent",
		pkg:         "cmd/compactor",
	},
}
