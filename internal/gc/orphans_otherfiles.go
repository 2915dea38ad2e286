package gc

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/result"
	"compactor/internal/tablepath"
)

// hasIcebergExtension reports whether a file is named like a data, delete, manifest or statistics file.
func hasIcebergExtension(file string) bool {
	return slices.Contains([]string{".parquet", ".avro", ".orc", ".puffin", ".stats"}, strings.ToLower(path.Ext(file)))
}

// keepOtherFiles removes from the plan, and reports, the files that no Iceberg writer would create,
// judging by their extension and their directory.
func (s *Orphans) keepOtherFiles(tbl *table.Table) {
	if s.opts.IncludeOtherFiles {
		return
	}

	rep := s.rep
	location := strings.TrimRight(tbl.Location(), "/")
	writeDirs := slices.Concat([]string{location + "/data", location + "/metadata"}, tablepath.WritePaths(tbl.Properties()), s.opts.Locations)
	rep.Kept.OtherFiles = s.orphans.removeFunc(func(f result.OrphanFile) bool {
		// A migrated table has its files directly in the location, or in partition directories.
		topDir, _, isNested := strings.Cut(strings.TrimPrefix(f.Path, location+"/"), "/")
		inWriteDir := !isNested || strings.Contains(topDir, "=") || tablepath.IsUnderAny(f.Path, writeDirs)
		if metadatafile.IsName(f.Path) || inWriteDir && hasIcebergExtension(f.Path) {
			return false
		}

		rep.OtherFile = min(cmp.Or(rep.OtherFile, f.Path), f.Path)
		return true
	})
}
