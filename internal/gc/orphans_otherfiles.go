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

// icebergFiles returns a function that reports whether an Iceberg writer could have created a file, judging by
// its extension and its directory.
func icebergFiles(tbl *table.Table, locations []string) func(file string) bool {
	location := strings.TrimRight(tbl.Location(), "/")
	coversLocation := func(dir string) bool { return tablepath.ContainsAnyDir(dir, []string{location}) }
	writePaths := slices.DeleteFunc(tablepath.WritePaths(tbl.Properties()), coversLocation)
	writeDirs := slices.Concat([]string{location + "/data", location + "/metadata"}, writePaths, locations)
	return func(file string) bool {
		return metadatafile.IsName(file) || (tablepath.IsUnderAny(file, writeDirs) && hasIcebergExtension(file))
	}
}

// keepOtherFiles removes from the plan, and reports, the files that no Iceberg writer would create.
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
