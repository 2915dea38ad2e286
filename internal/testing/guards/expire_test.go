package guards

// expireGuards protect snapshots and their files from expiration.
var expireGuards = []guard{
	{
		name:        "branches and tags are checked again before expiration",
		file:        "internal/step/expire/request.go",
		snippet:     "current.Metadata()); difference != \"\" {",
		replacement: "current.Metadata()); false {",
		test:        "TestExpire_DetectsConcurrentTag",
	},
	{
		name:        "expiration deletes nothing outside the table's directories",
		file:        "internal/gc/sweep.go",
		snippet:     "isInside := tablepath.Parse(p).IsConfinedTo(s.ownDirs) && !s.foreign.Contains(p);",
		replacement: "isInside := true;",
		test:        "TestExpire_KeepsExternalFiles",
	},
	{
		name:        "data files are kept if their path in a newer manifest may be corrupt",
		file:        "internal/gc/reachability.go",
		snippet:     "err = manifest.CheckCorruptPaths(ctx, storage, live.paths(), unreachable.paths())",
		replacement: "_, _ = live, unreachable",
		test:        "TestCorruptPath_HaltsExpiration",
	},
	{
		name:        "expiration keeps the inputs of a lost output",
		file:        "internal/gc/cleanup_outputs.go",
		snippet:     "if len(replacing) == 0 {",
		replacement: "if true {",
		test:        "TestExpire_KeepsInputsOfLostOutput/missing",
	},
	{
		name:        "an unknown summary key is treated as a bookmark",
		file:        "internal/streams/writers.go",
		snippet:     "case !isHarmlessKey(key, harmlessKeys) && !seenKeys[key]:",
		replacement: "case false:",
		test:        "TestPlanExpiration_RetainsStreams",
		pkg:         "internal/step/expire",
	},
	{
		name:        "snapshots that Flink's converter has not replayed are retained",
		file:        "internal/streams/writers.go",
		snippet:     "addConverterSources(histories)",
		replacement: "",
		test:        "TestPlanExpiration_RetainsStreams",
		pkg:         "internal/step/expire",
	},
	{
		name:        "a default does not shorten a table's own retention",
		file:        "internal/config/policy.go",
		snippet:     "o.Kind == FromFile && c.Format == FormatColdFront:",
		replacement: "o.Kind == FromFile:",
		test:        "TestPolicy_DefaultsKeepOwnersRetention",
	},
	{
		name:        "a table property cannot open other locations to deletion",
		file:        "internal/config/policy.go",
		snippet:     "if !ok || k.operatorOnly {",
		replacement: "if !ok {",
		test:        "TestPolicy_PropertyCannotOpenLocations",
	},
}
