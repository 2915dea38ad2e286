package planner

import (
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/outcome"
)

// Skips collects the files and groups that cannot be rewritten, for the report. Files that are added one by one share
// an element if they have the same reason. The elements are in order of first occurrence.
type Skips []Skip

// AddFile records a skipped file.
func (s *Skips) AddFile(df iceberg.DataFile, reason string) { s.addFile(df, "", reason) }

func (s *Skips) addFile(df iceberg.DataFile, limitation outcome.Limitation, reason string) {
	i := slices.IndexFunc(*s, func(known Skip) bool { return known.Reason == reason })
	if i < 0 {
		i = len(*s)
		*s = append(*s, Skip{Subject: "file " + df.FilePath(), Reason: reason, Limitation: limitation})
	}

	known := &(*s)[i]
	if known.Files == 1 {
		known.Subject += " and others"
	}
	known.Files++
	known.Bytes += df.FileSizeBytes()
}

func (s *Skips) addGroup(g Group, reason string) {
	*s = append(*s, Skip{Subject: g.Name(), Reason: reason, Files: len(g.Files), Bytes: g.Bytes})
}

// Skip describes a table, group or set of files that is not rewritten, and why. A step's result uses it both for what
// was deliberately left out and for what failed.
type Skip struct {
	Subject    string             `json:"subject"`
	Reason     string             `json:"reason"`
	Limitation outcome.Limitation `json:"limitation,omitempty"`
	Files      int                `json:"files,omitempty"`
	Bytes      int64              `json:"bytes,omitempty"`

	SortKey bool `json:"-"` // the table was skipped because its coldfront.sort-key cannot be honored
}

// wholeTable is the Skip.Subject of a skipped table.
const wholeTable = "table"

// String returns "subject: reason", or only the reason if the whole table is skipped.
func (s Skip) String() string {
	if s.Subject == wholeTable {
		return s.Reason
	}
	return s.Subject + ": " + s.Reason
}
