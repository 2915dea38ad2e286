package report

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"

	"compactor/internal/result"
	"compactor/internal/textfmt"
)

func statisticsReason(s result.Step) string {
	r := s.Statistics
	columns := textfmt.Count(r.Selected, "column")
	rejection := fmt.Sprintf("the %s does not accept partition statistics: %v", r.RejectedBy, r.RejectionError)

	switch s.Code {
	case result.NoCountableColumns:
		return "no column has a type that supports distinct value counts"
	case result.StatisticsCurrent:
		return fmt.Sprintf("snapshot %d already has statistics for %s", r.Snapshot, columns)
	case result.StatisticsPlanned:
		return "would " + strings.Join(plannedStatistics(r), " and ")
	case result.StatisticsStored:
		reason := fmt.Sprintf("statistics cover %s of snapshot %d", columns, r.AttachedTo)
		if r.PartitionPath != "" {
			reason += fmt.Sprintf(" and %s of snapshot %d", textfmt.Count(r.Partitions, "partition"), r.Snapshot)
		}
		if r.RejectedBy != "" {
			reason += "; " + rejection
		}
		return reason
	case result.StatisticsUnverified:
		return "statistics were committed but not verified: " + s.Detail
	case result.PartitionStatisticsRejected:
		return rejection
	case result.ExpiredWhileComputing:
		return fmt.Sprintf("snapshot %d expired while its statistics were computed", r.Snapshot)
	case result.ExpiredWhileCommitting:
		return fmt.Sprintf("snapshot %d expired while its statistics were committed", r.AttachedTo)
	case result.StatisticsSetConcurrently:
		return fmt.Sprintf("another writer set the statistics of snapshot %d concurrently", r.AttachedTo)
	default:
		return ""
	}
}

func plannedStatistics(r *result.Statistics) (actions []string) {
	if r.Planned.Reuse {
		actions = append(actions, fmt.Sprintf("reuse the statistics of snapshot %d, which has the same rows", *r.ReusedFrom))
	}
	if r.Planned.Read {
		actions = append(actions, fmt.Sprintf("read %s of %s", textfmt.Count(r.Selected, "column"), textfmt.Count(r.Planned.Files, "data file")))
	}
	if r.Planned.CountPartitions {
		actions = append(actions, "count the files of each partition")
	}
	return actions
}

func writeStatistics(line lineFunc, s result.Step) {
	for i, c := range s.Statistics.Columns {
		if i == maxListLines {
			line("", "and %d more", len(s.Statistics.Columns)-maxListLines)
			break
		}
		if c.Distinct != nil {
			line("distinct values", "%s: %s", c.Name, humanize.Comma(*c.Distinct))
		}
	}
	if s.Statistics.Partitions > 0 {
		line("partitions", "%s, in %s", humanize.Comma(int64(s.Statistics.Partitions)), s.Statistics.PartitionPath)
	}
	if len(s.Rounds) > 0 {
		writeClaim(line, s)
	}
}
