package gc

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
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

// MaxRefAge returns the table's maximum ref age in milliseconds. An invalid value is an error,
// because it may have been meant to retain a tag.
func MaxRefAge(props iceberg.Properties) (int64, error) {
	for _, key := range []string{table.MaxRefAgeMsKey, "max-ref-age-ms"} { // Older versions of iceberg-go set the second key.
		value, ok := props[key]
		if !ok {
			continue
		}
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil || n <= 0 {
			return 0, fmt.Errorf("table property %s=%q is not a number of milliseconds: %w", key, value, outcome.ErrSkipped)
		}
		return n, nil
	}
	return int64(^uint64(0) >> 1), nil
}
