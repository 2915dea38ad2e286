package gc

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/result"
	"compactor/internal/store/tablepath"
)

// hasIcebergExtension reports whether a file is named like a data, delete, manifest or statistics file.
func hasIcebergExtension(file string) bool {
	return slices.Contains([]string{".parquet", ".avro", ".orc", ".puffin", ".stats"}, strings.ToLower(path.Ext(file)))
}

// icebergFiles returns a function that reports whether an Iceberg writer could have created a file. That is true of a
// metadata file, and of a file with an Iceberg extension under tbl's data or metadata directory, one of its write
// paths, or one of locations.
func icebergFiles(tbl *table.Table, locations []string) func(file string) bool {
	location := strings.TrimRight(tbl.Location(), "/")
	coversLocation := func(dir string) bool { return tablepath.ContainsAnyDir(dir, []string{location}) }
	writePaths := slices.DeleteFunc(tablepath.WritePaths(tbl.Properties()), coversLocation)
	writeDirs := slices.Concat([]string{location + "/data", location + "/metadata"}, writePaths, locations)
	return func(file string) bool {
		return metadatafile.IsName(file) || (tablepath.IsUnderAny(file, writeDirs) && hasIcebergExtension(file))
	}
}

// keepOtherFiles takes out of the plan the files that no Iceberg writer would create, such as a stream's checkpoints,
// and counts them in the report. It does nothing if IncludeOtherFiles is set.
func (o *Orphans) keepOtherFiles(tbl *table.Table) {
	if o.opts.IncludeOtherFiles {
		return
	}

	rep := o.rep
	isIcebergFile := icebergFiles(tbl, o.opts.Locations)
	rep.Kept.OtherFiles = o.orphans.removeFunc(func(f result.OrphanFile) bool {
		if isIcebergFile(f.Path) {
			return false
		}

		rep.OtherFile = min(cmp.Or(rep.OtherFile, f.Path), f.Path)
		return true
	})
}
