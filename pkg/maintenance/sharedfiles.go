package maintenance

import (
	"context"
	"fmt"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// MayDelete returns an error wrapping ErrSkipped if a table's properties forbid deleting its files.
func MayDelete(props iceberg.Properties) error {
	if err := rejectNessie(props); err != nil {
		return err
	}

	// gc.enabled protects files that other tables may share, so any value but true disables deletes.
	v, set := props[table.GCEnabledKey]
	if set && !strings.EqualFold(v, "true") {
		err := fmt.Errorf("table property %s=%s: files of this table may be shared, so compactor does not delete them: %w",
			table.GCEnabledKey, v, ErrSkipped)
		if strings.EqualFold(v, "false") { // Any other value may be a typing mistake.
			return withLimitation(LimitationGCDisabled, err)
		}
		return err
	}
	return nil
}

// formatLogDirs maps the log directories of other table formats to the names of those formats.
var formatLogDirs = map[string]string{"_delta_log": "Delta Lake", ".hoodie": "Hudi"}

// parseFormatLogPath returns the location and format of the table whose log contains path. It
// returns empty strings if path is not in such a log.
func parseFormatLogPath(path string) (dir, format string) {
	for log, format := range formatLogDirs {
		if dir, _, found := strings.Cut(path, "/"+log+"/"); found {
			return dir, format
		}
	}
	return "", ""
}

// rejectOtherFormat returns ErrSkipped for a location that also holds a table of another format.
// Iceberg metadata can be generated for that table's files, and then both tables need them. Setting
// gc.enabled=true explicitly declares that the other table is no longer in use.
func rejectOtherFormat(tbl *table.Table, dir, format string) error {
	if strings.EqualFold(tbl.Properties()[table.GCEnabledKey], "true") {
		return nil
	}
	return fmt.Errorf("%s also holds a %s table, which may need the same files, so nothing was deleted; if that table is no longer used, "+
		"remove its log, or set the table property %s=true: %w", dir, format, table.GCEnabledKey, ErrSkipped)
}

// checkOtherFormats returns an error if the table's location also holds a Delta Lake or Hudi log.
func checkOtherFormats(ctx context.Context, tbl *table.Table) error {
	files, err := openStorage(ctx, tbl)
	if err != nil {
		return err
	}

	location := strings.TrimRight(tbl.Location(), "/")
	for log, format := range formatLogDirs {
		found, err := hasFormatLog(ctx, files, location, log)
		if err != nil {
			return err
		}
		if found {
			return rejectOtherFormat(tbl, location, format)
		}
	}
	return nil
}
