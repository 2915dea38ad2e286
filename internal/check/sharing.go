package check

import (
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
)

// checkSharing reports other tables of the catalog whose files a cleanup of tbl could delete. A scheduled run
// searches only the nearest tables, so a second registration is an error unless deletes are disabled.
func checkSharing(ctx context.Context, tbl *table.Table, o Options, covered *coverage) []Finding {
	if o.Search == nil || ownership.MayDelete(tbl.Properties()) != nil {
		return nil
	}
	subject := Finding{FileType: MetadataFile, File: tbl.MetadataLocation()}
	neighbors, err := o.Search(ctx, tbl)
	if err != nil {
		return []Finding{subject.unchecked(err)}
	}
	if len(neighbors.Gaps) > 0 {
		covered.skip("files shared with tables that cannot be listed or loaded")
	}

	if neighbors.SecondName != "" {
		return []Finding{subject.problem(SharedFiles, "the table is also registered as %s, and deleting files through one name corrupts the other", neighbors.SecondName)}
	}
	for _, guest := range neighbors.Guests(tbl, []string{tbl.Location()}) {
		if !guest.IsLookalike {
			return []Finding{subject.problem(SharedLocation, "table %s also stores files in %s", guest.Name, guest.Dir).asWarning()}
		}
	}
	return nil
}
