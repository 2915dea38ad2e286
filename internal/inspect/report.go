package inspect

import "time"

// Report is the result of inspecting several tables.
type Report struct {
	Program  string         `json:"program"`
	Version  string         `json:"version"`
	At       time.Time      `json:"at"`
	ExitCode int            `json:"exit_code"`
	Tables   []Health       `json:"tables"`
	Failed   []Failure      `json:"failed,omitempty"`
	Skipped  []SkippedTable `json:"skipped,omitempty"`
	Error    string         `json:"error,omitempty"` // failure to write the HTML report
}

// Failure is a table that could not be inspected.
type Failure struct {
	Table string `json:"table"`
	Error string `json:"error"`
	// Cause is equal for tables that failed for the same cause. It is empty if that is unknown.
	Cause string `json:"-"`
}

// SkippedTable is a table that --all or a glob selected, but that lacks the branch or has another limitation.
type SkippedTable struct {
	Table  string `json:"table"`
	Reason string `json:"reason"`
}
