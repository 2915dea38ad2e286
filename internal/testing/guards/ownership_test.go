package guards

// ownershipGuards protect the files and commits of other tables, catalog entries and systems.
var ownershipGuards = []guard{
	{
		name:        "a name that differs only in case is another catalog entry",
		file:        "internal/catalog/ownership/index.go",
		snippet:     "if idx.entries[tablename.String(own)] == nil {",
		replacement: "if true {",
		test:        "TestIndex_OmitsOneSpellingOfTheTable",
	},
	{
		name:        "every namespace is searched for tables that share files",
		file:        "internal/catalog/ownership/index.go",
		snippet:     "if !idx.isComplete && (!idx.hasTriedWalk || scope == Complete) && requests <= limit {",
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
		name:        "an outage does not hide a second name from the purge",
		file:        "internal/catalog/list.go",
		snippet:     "{ return errors.Is(err, target) })",
		replacement: "{ return true })",
		test:        "TestCatalogSearch_SecondNameHoldsTheTrash",
		pkg:         "internal/catalog/ownership",
	},
	{
		name:        "a commit that the catalog missed stops every step that commits",
		file:        "internal/catalog/ownership/unresolved.go",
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
		pkg:         "internal/catalog/ownership",
	},
	{
		name:        "a copy of a table's directory is not maintained",
		file:        "internal/catalog/ownership/copy.go",
		snippet:     "if isOutside(tbl.MetadataLocation()) {",
		replacement: "if false {",
		test:        "TestOwnership_CopiedDirectory",
	},
	{
		name:        "a table of another format is not maintained",
		file:        "internal/catalog/ownership/otherformats.go",
		snippet:     "if i < 0 {",
		replacement: "if true {",
		test:        "TestOwnership_OtherFormats/Paimon",
	},
	{
		name:        "a table that readers find through a version hint is not maintained",
		file:        "internal/catalog/ownership/versionhint.go",
		snippet:     "if target == nil {",
		replacement: "if true {",
		test:        "TestOwnership_VersionHint",
	},
	{
		name:        "compactor's commit through another catalog is not taken for a failed commit",
		file:        "internal/iceberg/metadatafile/name.go",
		snippet:     "random + entryID",
		replacement: "random",
		test:        "TestOwnership_OwnCommitInAnotherCatalogKeepsItsFiles",
		pkg:         "internal/catalog/ownership",
	},
}
