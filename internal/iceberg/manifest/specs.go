package manifest

import (
	"fmt"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// Specs holds the partition specs of a table by ID. Code that runs for every file uses it instead of
// table.Metadata, which copies a spec or a whole schema on every access.
type Specs map[int]Spec

// Spec is an element of Specs.
type Spec struct {
	iceberg.PartitionSpec

	unwritableReason string
}

// NewSpecs returns the partition specs of meta.
func NewSpecs(meta table.Metadata) Specs {
	specs := make(Specs)
	for _, spec := range meta.PartitionSpecs() {
		specs[spec.ID()] = Spec{spec, UnwritableReason(meta, spec)}
	}
	return specs
}

// UnwritableReason returns the reason why manifests cannot be written for a spec, or "" if they can.
func (s Specs) UnwritableReason(id int) string {
	spec, found := s[id]
	if !found {
		return fmt.Sprintf("partition spec %d is not in the table metadata", id)
	}
	return spec.unwritableReason
}
