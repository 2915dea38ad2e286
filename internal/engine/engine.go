package engine

import (
	"errors"
	"fmt"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/planner"
)

// Names of the engines in results.
const (
	// EngineGeneral decodes, applies deletes and encodes.
	EngineGeneral = "general"
	// EngineSplice copies encoded Parquet pages, and filters or sorts the rest column by column.
	EngineSplice = "splice"
)

// EngineAuto is the value of Options.Engine that tries the splice engine on each group, and falls back to
// the general engine.
const EngineAuto = "auto"

// Engine describes how the outputs of a group were written.
type Engine struct {
	// Name is EngineGeneral or EngineSplice.
	Name string
	// Reason explains a fallback to the general engine, and is otherwise empty. Detail names the
	// file, column or value that caused it.
	Reason, Detail string
	// Pages counts how the splice engine handled pages. It is zero for the general engine.
	Pages column.Counts
	// NotCopied counts, by reason, the row groups of large files that were spliced instead of copied
	// server-side. A reason that applies to the whole group counts once.
	NotCopied map[string]int
}

// Reasons for falling back to the general engine.
const (
	ruleHook             parquet.Rule = "a BeforeWrite hook is set"
	ruleOldSpec          parquet.Rule = "files of an old partition spec"
	rulePartition        parquet.Rule = "column bounds do not confirm the partition value"
	ruleSkew             parquet.Rule = "row sizes too skewed for outputs of the target size"
	ruleMemory           parquet.Rule = column.RuleMemory
	ruleRowCountMismatch parquet.Rule = "row count differs from the manifest's"
	ruleFileSize         parquet.Rule = "size differs from the manifest's"
	ruleCorrupt          parquet.Rule = "unsupported or corrupt file"
)

// Reasons for not using a server-side copy. Package splice defines more.
const (
	ruleSmallRowGroups  parquet.Rule = "row groups are small"
	ruleLargeRowGroups  parquet.Rule = "row groups too large for the target file size"
	ruleRowGroupSize    parquet.Rule = "the table sets the size of row groups"
	ruleCopyUnsupported parquet.Rule = "the object store does not support server-side copies"
)

// checkSpliceable returns an error if the plan or the options rule out splicing g.
func (r *Rewriter) checkSpliceable(tbl *table.Table, g planner.Group) error {
	if r.faults.BeforeWrite != nil {
		return &parquet.UnsupportedError{Rule: ruleHook}
	}
	// After partition evolution, the rows of one file may belong to several partitions.
	if planner.NeedsFanout(tbl, g) {
		return &parquet.UnsupportedError{Rule: ruleOldSpec, Detail: fmt.Sprintf("spec %d", g.SpecID)}
	}
	return nil
}

// fallbackReason converts a splice engine error into a reason to use the general engine. It returns
// nil for errors that must fail the group: storage errors, cancellation, and page checksum
// mismatches, on which the general engine would fail too.
func fallbackReason(err error) *parquet.UnsupportedError {
	if unsupported, ok := errors.AsType[*parquet.UnsupportedError](err); ok {
		detail := unsupported.Detail
		if path, _, found := strings.Cut(err.Error(), ": "); found && detail == "" {
			detail = path
		}
		return &parquet.UnsupportedError{Rule: unsupported.Rule, Detail: detail}
	}
	if errors.Is(err, parquet.ErrChecksum) {
		return nil
	}
	if errors.Is(err, parquet.ErrCorrupt) {
		return &parquet.UnsupportedError{Rule: ruleCorrupt, Detail: err.Error()}
	}
	return nil
}
