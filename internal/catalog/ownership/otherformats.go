package ownership

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/store"
)

// externalOverrideAdvice tells the operator how to maintain a table that another system seems to manage.
const externalOverrideAdvice = "set allow_externally_managed (--allow-externally-managed)"

// otherFormat is a table format that can publish Iceberg metadata for its own data files.
type otherFormat struct {
	name    string
	logDir  string   // a directory that only this format uses, if there is one
	markers []string // files with fixed names, of which a table has at least one
}

// otherFormats lists the table formats other than Iceberg that compactor recognizes in a table's location. Paths are
// relative to that location. Delta Lake has two marker files, because it may delete its first commit, but only after it
// has written a checkpoint.
var otherFormats = []otherFormat{
	{"Delta Lake", "_delta_log", []string{"_delta_log/00000000000000000000.json", "_delta_log/_last_checkpoint"}},
	{"Hudi", ".hoodie", []string{".hoodie/hoodie.properties"}},
	{"Paimon", "", []string{"schema/schema-0", "snapshot/LATEST"}},
}

// ParseOtherFormatPath recognizes a path that reveals a table of another format: a file in Delta Lake's _delta_log or
// Hudi's .hoodie, or Paimon's schema/schema-0 or snapshot/LATEST. It returns the location of that table and the name of
// its format. For s3://b/t/_delta_log/1.json, it returns "s3://b/t" and "Delta Lake". It returns empty strings for any
// other path.
func ParseOtherFormatPath(path string) (location, format string) {
	for _, f := range otherFormats {
		if location, _, found := strings.Cut(path, "/"+f.logDir+"/"); found && f.logDir != "" {
			return location, f.name
		}
		for _, marker := range f.markers {
			if location, found := strings.CutSuffix(path, "/"+marker); found {
				return location, f.name
			}
		}
	}
	return "", ""
}

// isIn reports whether location holds a table of this format. It lists the format's log directory. If the format has
// none, or if listing is not permitted, it probes for files with fixed names instead (f.markers), because maintenance
// must work without permission to list.
func (f otherFormat) isIn(ctx context.Context, files *store.FS, location string) (bool, error) {
	if f.logDir != "" {
		var listErr error
		for _, err := range files.List(ctx, location+"/"+f.logDir) {
			if err == nil {
				return true, nil
			}
			listErr = err
		}
		if !store.CannotList(listErr) {
			return false, listErr
		}
	}

	for _, marker := range f.markers {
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
	found := make([]bool, len(otherFormats))
	err := parallel.ForEach(ctx, len(otherFormats), otherFormats, func(ctx context.Context, i int, f otherFormat) (err error) {
		found[i], err = f.isIn(ctx, files, location)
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
		"or, if it is no longer used, remove its metadata or %[3]s: %[4]w", location, otherFormats[i].name, externalOverrideAdvice, outcome.ErrSkipped))
}
