package ownership

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/writer"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/store"
)

// externalOverrideAdvice tells the operator how to maintain a table that another system seems to manage.
const externalOverrideAdvice = "set allow_externally_managed (--allow-externally-managed)"

// ParseOtherFormatPath recognizes a path that reveals a table of another format: a file in Delta Lake's _delta_log or
// Hudi's .hoodie, or Paimon's schema/schema-0 or snapshot/LATEST. It returns the location of that table and the name of
// its format. For s3://b/t/_delta_log/1.json, it returns "s3://b/t" and "Delta Lake". It returns empty strings for any
// other path.
func ParseOtherFormatPath(path string) (location, format string) {
	for _, f := range writer.Formats() {
		if location, _, found := strings.Cut(path, "/"+f.LogDir+"/"); found && f.LogDir != "" {
			return location, f.Name
		}
		for _, marker := range f.Markers {
			if location, found := strings.CutSuffix(path, "/"+marker); found {
				return location, f.Name
			}
		}
	}
	return "", ""
}

// holdsFormat reports whether location holds a table of format f. It lists the format's log directory. If the format has
// none, or if listing is not permitted, it probes for files with fixed names instead (f.Markers), because maintenance
// must work without permission to list.
func holdsFormat(ctx context.Context, files *store.FS, location string, f writer.Format) (bool, error) {
	if f.LogDir != "" {
		var listErr error
		for _, err := range files.List(ctx, location+"/"+f.LogDir) {
			if err == nil {
				return true, nil
			}
			listErr = err
		}
		if !store.CannotList(listErr) {
			return false, listErr
		}
	}

	for _, marker := range f.Markers {
		if _, err := files.Stat(location + "/" + marker); !isAbsentOrDenied(err) {
			return err == nil, err
		}
	}
	return false, nil
}

// rejectOtherFormats returns ErrSkipped if the table's location also holds a table of another format.
// That system owns the data files, and overwrites or builds on its own Iceberg metadata.
func rejectOtherFormats(ctx context.Context, tbl *table.Table, files *store.FS) error {
	location := strings.TrimRight(tbl.Location(), "/")
	formats := writer.Formats()
	found := make([]bool, len(formats))
	err := parallel.ForEach(ctx, len(formats), formats, func(ctx context.Context, i int, f writer.Format) (err error) {
		found[i], err = holdsFormat(ctx, files, location, f)
		return err
	})
	if err != nil {
		return fmt.Errorf("look for other table formats in %s: %w", location, err)
	}

	i := slices.Index(found, true)
	if i < 0 {
		return nil
	}
	return outcome.WithLimitation(outcome.LimitationExternal, fmt.Errorf("%s also holds a %[2]s table, which may need the same files; maintain it with %[2]s, "+
		"or, if it is no longer used, remove its metadata or %[3]s: %[4]w", location, formats[i].Name, externalOverrideAdvice, outcome.ErrSkipped))
}
