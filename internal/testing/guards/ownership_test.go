//go:build long

package guards

// ownershipGuards protect the files and commits of other tables, catalog entries and systems.
var ownershipGuards = []guard{
	{
		name:        "a name that differs only in case is another catalog entry",
		file:        "pkg/maintenance/catalogindex.go",
		snippet:     "return slices.Equal(id, ident) })",
		replacement: "return slices.EqualFunc(id, ident, strings.EqualFold) })",
		test:        "TestWithoutTable_RemovesOneSpelling",
	},
	{
		name:        "every namespace is searched for tables that share files",
		file:        "pkg/maintenance/catalogindex.go",
		snippet:     "if err == nil && allNamespaces {",
		replacement: "if false {",
		test:        "TestOwnership_AnotherTableWritesIntoTheLocation",
	},
	{
		name:        "a failed catalog search stops deletes",
		file:        "internal/catalog/list.go",
		snippet:     "{ return errors.Is(err, target) })",
		replacement: "{ return true })",
		test:        "TestCatalogSearch_FailureIsNotEvidence",
		pkg:         "pkg/maintenance",
	},
	{
		name:        "a commit that the catalog missed stops every step",
		file:        "pkg/maintenance/ownership.go",
		snippet:     "if err != nil || newer == nil {",
		replacement: "if true {",
		test:        "TestOwnership_MissedCommitStopsEveryStep/rows$",
	},
	{
		name:        "ownership is checked again before each commit",
		file:        "pkg/maintenance/round.go",
		snippet:     "if err == nil && prepared != nil {",
		replacement: "if false {",
		test:        "TestOwnership_MissedCommitDuringRewrite",
	},
	{
		name:        "a copy of a table's directory is not maintained",
		file:        "pkg/maintenance/ownership.go",
		snippet:     "if isOutside(tbl.MetadataLocation()) {",
		replacement: "if false {",
		test:        "TestOwnership_CopiedDirectory",
	},
	{
		name:        "a table of another format is not maintained",
		file:        "pkg/maintenance/otherformats.go",
		snippet:     "if i < 0 {",
		replacement: "if true {",
		test:        "TestOwnership_OtherFormats/Paimon",
	},
	{
		name:        "a table that readers find through a version hint is not maintained",
		file:        "pkg/maintenance/versionhint.go",
		snippet:     "if hinted == nil {",
		replacement: "if true {",
		test:        "TestOwnership_VersionHint",
	},
}
