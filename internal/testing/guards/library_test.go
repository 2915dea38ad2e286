package guards

// libraryGuards protect the tables that other programs compact with package rewrite.
var libraryGuards = []guard{
	{
		name:        "package rewrite leaves a disabled table alone",
		file:        "pkg/rewrite/plan.go",
		snippet:     "if cfg.Disabled(t.Name, tbl.Properties()) {",
		replacement: "if false {",
		test:        "TestGuards_ApplyToCommandAndLibrary/library/disabled",
	},
	{
		name:        "package rewrite skips files whose owner it cannot look up",
		file:        "pkg/rewrite/plan.go",
		snippet:     "CannotSearch: true",
		replacement: "CannotSearch: false",
		test:        "TestGuards_ApplyToCommandAndLibrary/library/a_neighbor's_write_path",
	},
	{
		name:        "package rewrite keeps no object that lacks the key of its input",
		file:        "pkg/rewrite/fileio.go",
		snippet:     "err != nil || got == want.key {",
		replacement: "err != nil || got == want.key || true {",
		test:        "TestRewrite_RequiresKeyOfInputs",
	},
	{
		name:        "a request that another program sends moves the newest followers",
		file:        "internal/commit/handover.go",
		snippet:     "t.base = current",
		replacement: "",
		test:        "TestGuards_ApplyToCommandAndLibrary/library/a_new_branch",
		pkg:         "pkg/rewrite",
	},
	{
		name:        "a request that another program sends has no files as old as orphans",
		file:        "internal/commit/handover.go",
		snippet:     "CheckFileAge(r.writtenAt)",
		replacement: "CheckFileAge(time.Now())",
		test:        "TestGuards_ApplyToCommandAndLibrary/library/outputs_as_old",
		pkg:         "pkg/rewrite",
	},
}
