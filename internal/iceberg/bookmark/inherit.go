package bookmark

import (
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/textfmt"
)

// property is the table property that lists the bookmark keys of the table's own jobs, separated by commas.
const property = "compactor.bookmark-keys"

// Inherited returns the bookmarks that a new snapshot must repeat in its summary, on the branch that tbl presents.
// The result is never nil. It covers the keys of known writers, those in the table property compactor.bookmark-keys,
// and extraKeys. Keys that [CheckRepeatable] rejects are ignored.
//
// Each value comes from the nearest ancestor that has the key. The search passes over compactions by any tool and
// over compactor's own snapshots, because these add no input. It ends at any other snapshot:
//
//	append with cursor=7, Spark's compaction, new snapshot  ->  cursor=7
//	append with cursor=7, overwrite by hand, new snapshot   ->  no cursor
//
// After the overwrite, the writer would have found no cursor, and maintenance must not change what it finds.
func Inherited(tbl *table.Table, extraKeys []string) iceberg.Properties {
	keys := slices.Concat(knownKeys(branchview.Name(tbl)), textfmt.SplitList(tbl.Properties()[property]), extraKeys)
	keys = slices.DeleteFunc(keys, func(key string) bool { return CheckRepeatable(key) != nil })

	inherited := iceberg.Properties{}
	for s := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		summary := history.Summary(s)
		for _, key := range keys {
			_, hasNewer := inherited[key]
			if value, found := summary.Properties[key]; found && !hasNewer {
				inherited[key] = value
			}
		}

		isMaintenance := summary.Operation == table.OpReplace || history.StepOf(s) != ""
		if !isMaintenance {
			break
		}
	}
	return inherited
}

// knownKeys returns the keys to repeat on a branch for the writers that are known to read only the newest snapshot.
func knownKeys(branch string) []string {
	keys := []string{
		"clickhouse.refresh-cursor", // a materialized view with REFRESH ... APPEND INCREMENTAL
		"automq.commit.id",          // a table topic, after a crash
	}

	// Materialize writes to main, but resumes from the newest snapshot of any branch. The bookmark of another
	// branch may be old, and would move the sink backward.
	if branch == table.MainBranch {
		keys = append(keys, "mz-frontier", "mz-sink-id", "mz-sink-version")
	}
	return keys
}

// CheckRepeatable returns an error if compactor's snapshots must not repeat a summary key.
//
// A snapshot with the key of a streaming sink counts as that sink's commit. Orphan removal would then assume that a
// stopped Kafka Connect sink has committed its pending files, and remove them.
func CheckRepeatable(key string) error {
	switch {
	case IsStreamingSinkKey(key) || key == FlinkConverterKey:
		return fmt.Errorf("%q belongs to Flink, Kafka Connect or Spark, which find their own commits in the table's history; remove it from the list", key)
	case IsDescriptive(key):
		return fmt.Errorf("%q describes a single commit, and would be wrong in another snapshot; remove it from the list", key)
	}
	return nil
}
