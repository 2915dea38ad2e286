package commit

import (
	"context"
	"fmt"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/tablename"
)

// CheckCommittable returns ErrSkipped if the catalog cannot commit to tbl, so that no work is wasted.
// A catalog without atomic commits is a failure instead.
func (s *Session) CheckCommittable(ctx context.Context, tbl *table.Table) error {
	if err := s.cfg.Catalog.CanCommit(tbl); err != nil {
		return fmt.Errorf("no commit to %s can succeed: %w: %w", tablename.Of(tbl), err, outcome.ErrSkipped)
	}
	if err := s.cfg.Catalog.CheckAtomicCommits(ctx, tbl.Identifier()); err != nil {
		return fmt.Errorf("check catalog of %s: %w", tablename.Of(tbl), err)
	}
	return nil
}

// CheckWritable returns ErrSkipped if the catalog cannot commit to tbl, if new files would be written
// to the wrong directory or with the wrong field IDs, or if the table is not this catalog entry's to change.
func (s *Session) CheckWritable(ctx context.Context, tbl *table.Table) error {
	if err := s.CheckCommittable(ctx, tbl); err != nil {
		return err
	}
	if err := checkWriteLocations(tbl); err != nil {
		return err
	}
	if !s.cfg.Catalog.IsMetastore() {
		if err := checkServedSchema(ctx, tbl); err != nil {
			return err
		}
	}
	return s.Ownership.CheckCommit(ctx, tbl)
}

// checkWriteLocations returns ErrSkipped if new files would be written outside the table's
// configured directories. iceberg-go treats a location as a URL: it escapes special characters, ends
// the path at "#" or "?", and collapses double slashes. The files would be readable, but they could
// end up in another table's directory and be deleted as its orphans.
func checkWriteLocations(tbl *table.Table) error {
	locations, err := tbl.LocationProvider()
	if err != nil {
		return fmt.Errorf("location %q of %s: %w: %w", tbl.Location(), tablename.Of(tbl), err, outcome.ErrSkipped)
	}

	for _, f := range []struct{ property, dir, file string }{
		{table.WriteDataPathKey, "data", locations.NewDataLocation("f")},
		{table.WriteMetadataPathKey, "metadata", locations.NewMetadataLocation("f")},
	} {
		root, ok := tbl.Properties()[f.property]
		if !ok {
			root = strings.TrimRight(tbl.Location(), "/") + "/" + f.dir
		}
		root = strings.TrimRight(root, "/") + "/"
		if len(f.file) < len(root) || !strings.EqualFold(f.file[:len(root)], root) {
			return fmt.Errorf("new files for %s would be written to %s, which is a different directory; set the table property %s to a directory "+
				"that only this table uses, without spaces, double slashes or characters that need URL escaping: %w", root, f.file, f.property, outcome.ErrSkipped)
		}
	}
	return nil
}
