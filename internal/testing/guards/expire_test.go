//go:build long

package guards

// expireGuards protect snapshots and their files from expiration.
var expireGuards = []guard{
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
		name:        "data files are kept if their path in a newer manifest may be corrupt",
		file:        "pkg/maintenance/reachability.go",
		snippet:     "err = manifest.CheckCorruptPaths(ctx, storage, live, paths)",
		replacement: "_, _ = live, paths",
		test:        "TestCorruptPath_HaltsExpiration",
	},
	{
		name:        "expiration keeps the inputs of a lost output",
		file:        "pkg/maintenance/expire_outputs.go",
		snippet:     "if len(replacing) == 0 {",
		replacement: "if true {",
		test:        "TestExpire_KeepsInputsOfLostOutput/missing",
	},
	{
		name:        "an unknown summary key is treated as a bookmark",
		file:        "pkg/maintenance/streams.go",
		snippet:     "case !isHarmlessKey(key) && !seenKeys[key]:",
		replacement: "case false:",
		test:        "TestPlanExpiration_RetainsStreams",
	},
	{
		name:        "snapshots that Flink's converter has not replayed are retained",
		file:        "pkg/maintenance/streams.go",
		snippet:     "addConverterSources(histories)",
		replacement: "",
		test:        "TestPlanExpiration_RetainsStreams",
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
