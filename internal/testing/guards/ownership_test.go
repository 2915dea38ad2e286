package guards

// ownershipGuards protect the files and commits of other tables, catalog entries and systems.
var ownershipGuards = []guard{
	{
		name:        "a name that differs only in case is another catalog entry",
		file:        "internal/ownership/catalogindex.go",
		snippet:     "return slices.Equal(id, ident) })",
		replacement: "return slices.EqualFunc(id, ident, strings.EqualFold) })",
		test:        "TestWithoutTable_RemovesOneSpelling",
	},
	{
		name:        "every namespace is searched for tables that share files",
		file:        "internal/ownership/catalogindex.go",
		snippet:     "if err == nil && allNamespaces {",
		replacement: "if false {",
		test:        "TestOwnership_AnotherTableWritesIntoTheLocation",
	},
	{
		name:        "a concurrent drop hides no table from the catalog search",
		file:        "internal/catalog/rest/rest.go",
		snippet:     "b.client.SetPageSize(ctx, 0)",
		replacement: "ctx",
		test:        "TestList_IsComplete",
		pkg:         "internal/catalog/rest",
	},
	{
		name:        "a failed catalog search stops deletes",
		file:        "internal/catalog/list.go",
		snippet:     "{ return errors.Is(err, target) })",
		replacement: "{ return true })",
		test:        "TestCatalogSearch_FailureIsNotEvidence",
		pkg:         "internal/ownership",
	},
	{
		name:        "a commit that the catalog missed stops every step",
		file:        "internal/ownership/ownership.go",
		snippet:     "if err != nil || newer == nil {",
		replacement: "if true {",
		test:        "TestOwnership_MissedCommitStopsEveryStep/rows$",
	},
	{
		name:        "ownership is checked again before each commit",
		file:        "internal/commit/transaction.go",
		snippet:     "if !t.isConfirmed {",
		replacement: "if false {",
		test:        "TestOwnership_MissedCommitDuringRewrite",
		pkg:         "internal/ownership",
	},
	{
		name:        "a copy of a table's directory is not maintained",
		file:        "internal/ownership/copy.go",
		snippet:     "if isOutside(tbl.MetadataLocation()) {",
		replacement: "if false {",
		test:        "TestOwnership_CopiedDirectory",
	},
	{
		name:        "a table of another format is not maintained",
		file:        "internal/ownership/otherformats.go",
		snippet:     "if i < 0 {",
		replacement: "if true {",
		test:        "TestOwnership_OtherFormats/Paimon",
	},
	{
		name:        "a table that readers find through a version hint is not maintained",
		file:        "internal/ownership/versionhint.go",
		snippet:     "if hinted == nil {",
		replacement: "if true {",
		test:        "TestOwnership_VersionHint",
	},
}
