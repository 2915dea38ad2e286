package check

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/store"
	"compactor/internal/textfmt"
)

// explainMove replaces the findings about a table whose directory or bucket was renamed, and whose metadata
// file was then registered at the new place. The evidence is a missing file that exists under the new prefix.
func explainMove(files *store.FS, tbl *table.Table, findings []Finding) []Finding {
	file := tbl.MetadataLocation()
	recorded := strings.TrimRight(tbl.Location(), "/")
	dir, name := path.Split(file)
	actual, inMetadataDir := strings.CutSuffix(dir, "/metadata/")
	isLost := func(f Finding) bool { return f.Kind == Missing && store.IsInDirectory(f.File, recorded) }
	i := slices.IndexFunc(findings, isLost)
	if !inMetadataDir || i < 0 || store.IsInDirectory(file, recorded) {
		return findings
	}
	if _, err := files.Size(actual + strings.TrimPrefix(findings[i].File, recorded)); err != nil {
		return findings
	}

	f := Finding{FileType: MetadataFile, File: file}.problem(MovedLocation, "the table's paths start with %s, but its files are now in %s", recorded, actual)
	f.movedFrom = recorded
	f.movedTo = actual
	f.movedMetadata = recorded + "/metadata/" + name
	return append(slices.DeleteFunc(findings, func(f Finding) bool { return isLost(f) || f.Kind == CopiedMetadata }), f)
}

// moveBack copies the files, because repointing compares the new version with the current one.
func (r *Report) moveBack(f Finding) string {
	return fmt.Sprintf("copy everything in %s back to %s, because Iceberg stores absolute paths, and then %s",
		textfmt.ShellQuote(f.movedTo), textfmt.ShellQuote(f.movedFrom), r.repoint(f.movedMetadata))
}
