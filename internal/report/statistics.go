package report

import (
	"github.com/dustin/go-humanize"

	"compactor/internal/result"
)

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
