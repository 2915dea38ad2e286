package commit

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/iceberg/filter"
	"compactor/internal/outcome"
	"compactor/internal/textfmt"
)

// CheckMetadata returns ErrBroken if package check finds an error in the manifests of the branch that tbl presents.
// A rewrite could turn such an error into wrong rows under valid metadata, and an expiration would remove the
// snapshots that the recovery needs. where is the condition that limits the step, or "".
func (s *Session) CheckMetadata(ctx context.Context, tbl *table.Table, where string) error {
	head := tbl.CurrentSnapshot()
	if head == nil {
		return nil
	}
	var selection *filter.Evaluator
	if where != "" {
		condition, err := filter.Parse(where, tbl.Schema(), s.started)
		if err == nil {
			selection, err = filter.NewEvaluator(tbl.Metadata(), condition)
		}
		if err != nil {
			return fmt.Errorf("where %q: %w", where, err)
		}
	}

	// The step's plan may hold the other half of the memory.
	findings, err := check.Metadata(ctx, tbl, head, selection, s.cfg.Memory/2)
	if err != nil {
		return fmt.Errorf("check the metadata of %s: %w", s.Name(), err)
	}

	// Partition summaries are derived from the entries, so rewriting a manifest corrects them.
	findings = slices.DeleteFunc(findings, func(f check.Finding) bool { return f.Kind == check.WrongSummary })
	if len(findings) == 0 {
		return nil
	}
	if latest, err := s.ReloadMain(ctx); err != nil || latest.SnapshotByID(head.SnapshotID) == nil {
		return err // The files of an expired snapshot may be missing.
	}
	f := findings[0]
	return fmt.Errorf("%s %s: %s; nothing was committed; run compactor check %s: %w", f.FileType, f.File, f.Message, textfmt.ShellQuote(s.Name()), outcome.ErrBroken)
}
