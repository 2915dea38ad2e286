package maintenance

import (
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/step/restore"
)

// RestoreOptions configures [Maintainer.Restore]. The zero value only lists the trash.
type RestoreOptions struct {
	Run     string // restore the files of this run, as the listing names it
	AllRuns bool   // restore the files of every run
	// Locations are directories, in addition to the table's location and write paths, to which files may be restored.
	Locations []string
	DryRun    bool // only count the files
}

// Restore copies files from the table's trash back to their paths. It skips a path at which a file exists,
// and writes only inside the table's directories. It takes no claim and commits nothing, and the trash keeps
// its copies until their grace period ends.
//
// The error wraps ErrPartial if some files could not be restored. The result is valid even with an
// error. Calling Restore again is safe.
func (m *Maintainer) Restore(ctx context.Context, tbl *table.Table, o RestoreOptions) (Result, error) {
	rep, err := restore.Run(ctx, m.commitConfig(), tbl, restore.Options(o))
	return explain(tbl, rep, err)
}
