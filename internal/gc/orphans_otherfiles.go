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

// icebergFiles returns a function that reports whether a file looks like the output of an Iceberg writer. That is true
// of any metadata file. Another file needs an extension such as .parquet or .avro, and must be under tbl's data or
// metadata directory, under one of locations, or under a write path such as write.data.path. A write path that contains
// tbl's whole location does not count.
func icebergFiles(tbl *table.Table, locations []string) func(file string) bool {
	location := strings.TrimRight(tbl.Location(), "/")
	coversLocation := func(dir string) bool { return tablepath.ContainsAnyDir(dir, []string{location}) }
	writePaths := slices.DeleteFunc(tablepath.WritePaths(tbl.Properties()), coversLocation)
	writeDirs := slices.Concat([]string{location + "/data", location + "/metadata"}, writePaths, locations)
	return func(file string) bool {
		return metadatafile.IsName(file) || (tablepath.IsUnderAny(file, writeDirs) && hasIcebergExtension(file))
	}
}

// keepOtherFiles excludes from orphan removal the files that no Iceberg writer would create, such as a stream's
// checkpoints, and counts them in the report. It does nothing if IncludeOtherFiles is set.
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
