package bookmark

import (
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/writer"
	"compactor/internal/textfmt"
)

// Table properties that list summary keys, separated by commas.
const (
	namedProperty    = "compactor.bookmark-keys"
	harmlessProperty = "compactor.expire.harmless-summary-keys"
)

// Keys is what the operator and the table's owner have declared about summary keys. With the zero value, every unknown
// key may be a bookmark.
type Keys struct {
	Named    []string // keys that are bookmarks, even if Harmless has them too
	Harmless []string // keys that are mere labels
}

// KeysOf returns the keys that a table's properties declare. It serves callers that have no policy.
func KeysOf(properties iceberg.Properties) Keys {
	return Keys{Named: textfmt.SplitList(properties[namedProperty]), Harmless: textfmt.SplitList(properties[harmlessProperty])}
}

// IsNamed reports whether key is in k.Named, and [CheckRepeatable] accepts it.
func (k Keys) IsNamed(key string) bool {
	return slices.Contains(k.Named, key) && CheckRepeatable(key) == nil
}

// Repeats reports whether compactor's snapshots on a branch repeat a summary key of their parent. They do if the key may
// be a bookmark, and a copy does no known harm. A key that its writer reads only from the newest snapshot is repeated
// even if it is declared harmless.
func (k Keys) Repeats(key, branch string) bool {
	role := writer.RoleOf(key)
	switch {
	case k.IsNamed(key):
		return true
	case CheckRepeatable(key) != nil:
		return false
	case role == writer.Signature:
		// The key's writer would take the snapshot for its own commit.
		return false
	case role == writer.AnyBranchBookmark && branch != table.MainBranch:
		// The bookmark of another branch may be old, and would move the writer backward.
		return false
	}
	return role.IsReadFromNewest() || !slices.Contains(k.Harmless, key)
}

// Inherited returns the entries that a new snapshot must repeat in its summary, on the branch that tbl presents. These
// are the keys that [Keys.Repeats] selects, and those in the table property compactor.bookmark-keys. The result is never
// nil.
//
// Each value comes from the nearest ancestor that has the key. The search passes over compactions by any tool and
// over compactor's own snapshots, because these add no input. It ends at any other snapshot:
//
//	append with cursor=7, Spark's compaction, new snapshot  ->  cursor=7
//	append with cursor=7, overwrite by hand, new snapshot   ->  no cursor
//
// After the overwrite, the writer would have found no cursor, and maintenance must not change what it finds.
func Inherited(tbl *table.Table, keys Keys) iceberg.Properties {
	keys.Named = slices.Concat(keys.Named, KeysOf(tbl.Properties()).Named)
	branch := branchview.Name(tbl)

	inherited := iceberg.Properties{}
	for s := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		summary := history.Summary(s)
		for key, value := range summary.Properties {
			if _, hasNewer := inherited[key]; !hasNewer && keys.Repeats(key, branch) {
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

// CheckRepeatable returns an error if compactor's snapshots must not inherit a summary key from their parent.
//
// A snapshot with the key of a streaming sink counts as that sink's commit, unless it is marked as a carrier. Orphan
// removal would then assume that a stopped Kafka Connect sink has committed its pending files, and remove them.
func CheckRepeatable(key string) error {
	switch role := writer.RoleOf(key); {
	case role.IsSinkKey() || key == writer.FlinkConverterKey:
		return fmt.Errorf("%q belongs to Flink, Kafka Connect or Spark, which find their own commits in the table's history; remove it from the list", key)
	case role == writer.Label:
		return fmt.Errorf("%q describes a single commit, and would be wrong in another snapshot; remove it from the list", key)
	}
	return nil
}
