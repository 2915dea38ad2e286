package writer

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
)

// keyRepeated lists, as a JSON array, the summary keys that another program has repeated through pkg/rewrite.
const keyRepeated = "compactor.repeated-keys"

// CopiesOf returns a function that reports whether a key in the summary of s only repeats what another writer has
// committed earlier.
func CopiesOf(s *table.Snapshot) (isCopy func(key string) bool) {
	if history.StepOf(s) != "" {
		return func(string) bool { return true }
	}

	var repeated []string
	if list := history.Summary(s).Properties[keyRepeated]; list == "" || json.Unmarshal([]byte(list), &repeated) != nil {
		return func(string) bool { return false }
	}
	slices.Sort(repeated)
	return func(key string) bool {
		_, found := slices.BinarySearch(repeated, key)
		return found
	}
}

// WithCopies returns the summary for a snapshot that another program commits. The summary has all entries of own.
// It also has the remaining entries of inherited, which [CopiesOf] recognizes as copies.
func WithCopies(own, inherited iceberg.Properties) iceberg.Properties {
	summary := iceberg.Properties{}
	for key, value := range inherited {
		if _, isOwn := own[key]; !isOwn {
			summary[key] = value
		}
	}
	if len(summary) > 0 {
		list, _ := json.Marshal(slices.Sorted(maps.Keys(summary))) // Encoding strings cannot fail.
		summary[keyRepeated] = string(list)
	}

	maps.Copy(summary, own)
	return summary
}
