package report

import (
	"errors"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"

	"compactor/internal/check"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// Explain sets the reason of a step that has ended with err, from its code and its counts. It returns err
// with that reason and, for a broken table, with checkCommand, the command that checks it.
func Explain(s *result.Step, checkCommand string, err error) error {
	if err != nil && !errors.Is(err, outcome.ErrSkipped) {
		suggest := check.Suggest
		if result.EffectsOf(s.Step).DeletesFiles {
			suggest = check.SuggestAllSnapshots
		}
		err = suggest(err, checkCommand)
	}
	if s.Expire != nil {
		s.Expire.Files.LeftReason = leftReason(*s)
	}
	s.Notes = append(s.Notes, ttlNotes(s.TTL)...)
	for _, o := range s.Overdue {
		s.Notes = append(s.Notes, describeOverdue(o)+": "+o.Cause+"; "+o.Fix)
	}

	if s.Code == result.Interrupted {
		s.Reason = outcome.Message(err) + expireNotes(s.Expire)
		return err
	}
	if advice := conversionAdvice(*s); advice != "" {
		s.Notes = append(s.Notes, advice)
	}
	reason := reasonOf(*s, err)
	if err == nil && s.Expire != nil && s.Expire.Retention != "" && s.Code != result.NothingToExpire {
		reason += "; the snapshot retention is " + s.Expire.Retention
	}
	s.Reason = reason + expireNotes(s.Expire)

	switch {
	case err == nil:
		return nil
	case strings.HasSuffix(reason, err.Error()):
		return fmt.Errorf("%s%w", strings.TrimSuffix(reason, err.Error()), err)
	}
	return fmt.Errorf("%s: %w", reason, err)
}

// reasonOf returns the sentence for a step's code, or "" if the code is unknown.
func reasonOf(s result.Step, err error) string {
	switch {
	case s.Code == result.NoSnapshot:
		return "the table has no snapshot"
	case s.Code == result.TableUnchanged:
		return s.Detail + " (unchanged since " + textfmt.Time(s.UnchangedSince) + ")"
	case s.Code == result.StepDisabled:
		return disabledReason(s)
	case notStartedReason(s.Code) != "":
		return notStartedReason(s.Code)
	case s.TTL != nil:
		return ttlReason(s)
	case s.Manifests != nil:
		return manifestsReason(s)
	case s.Statistics != nil:
		return statisticsReason(s)
	case s.Expire != nil:
		return expireReason(s) + trashNotes(s.Expire.Files.Trash, s.Status == outcome.Planned) + unlistedClause(s.Expire)
	case s.Orphans != nil:
		return orphansReason(s, err)
	case s.Restore != nil:
		return restoreReason(s)
	case s.UndoTTL != nil:
		return undoTTLReason(s)
	case s.Repair != nil:
		return repairReason(s.Repair)
	}
	return compactReason(s, err)
}

// countClause formats n and the correct form of noun into format's %s. It returns "" if n is zero.
func countClause(format string, n int, noun string) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(format, textfmt.Count(n, noun))
}

// sizeClause returns a size in parentheses, after a space. It returns "" if bytes is zero.
func sizeClause(bytes int64) string {
	if bytes == 0 {
		return ""
	}
	return " (" + textfmt.Bytes(bytes) + ")"
}

// countOfTotal formats a partial count, such as "3 of 1,200 snapshots".
func countOfTotal(n, total int, noun string) string {
	return humanize.Comma(int64(n)) + " of " + textfmt.Count(total, noun)
}

// deleteLimitClause returns a note if a dry run plans more deletes than the limit, and "" otherwise.
func deleteLimitClause(s result.Step, planned int) string {
	if limit := s.Limits.Deletes; limit > 0 && planned > limit {
		return fmt.Sprintf(", at most %d in a run (--max-deletes)", limit)
	}
	return ""
}
