package maintenance

import (
	"fmt"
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
