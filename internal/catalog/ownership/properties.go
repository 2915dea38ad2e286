package ownership

import (
	"fmt"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
)

// MayDelete returns nil if a table's properties allow deleting its files. It returns an error wrapping ErrSkipped if
// gc.enabled is set to anything but true, or if Nessie manages the table.
func MayDelete(props iceberg.Properties) error {
	if err := rejectNessie(props); err != nil {
		return err
	}

	// gc.enabled protects files that other tables may share, so any value but true disables deletes.
	v, set := props[table.GCEnabledKey]
	if set && !strings.EqualFold(v, "true") {
		err := fmt.Errorf("table property %s=%s: files of this table may be shared, so compactor does not delete them: %w",
			table.GCEnabledKey, v, outcome.ErrSkipped)
		if strings.EqualFold(v, "false") { // Any other value may be a typing mistake.
			return outcome.WithLimitation(outcome.LimitationGCDisabled, err)
		}
		return err
	}
	return nil
}

// rejectNessie returns ErrSkipped for a Nessie table. Each Nessie branch and tag has its own table
// metadata, so one table's metadata never shows that a file is unused.
func rejectNessie(props iceberg.Properties) error {
	if _, managed := props[nessieCommitKey]; !managed {
		return nil
	}
	return outcome.WithLimitation(outcome.LimitationNessie, fmt.Errorf("the table is managed by Nessie (table property %s), where other branches and tags may use its files; "+
		"use Nessie GC (nessie-gc) to delete files, regardless of %s: %w", nessieCommitKey, table.GCEnabledKey, outcome.ErrSkipped))
}
