package inspect

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize"

	"compactor/internal/iceberg/history"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// History lists the commits of compactor that a branch still has.
type History struct {
	Table   string   `json:"table"`
	Branch  string   `json:"branch,omitempty"` // empty for main
	Commits []Commit `json:"commits"`          // oldest first
	// Snapshots counts the branch's retained snapshots, including those of other writers.
	Snapshots int `json:"snapshots"`
}

// Commit is a snapshot that compactor committed. Before and After are nil if its summary has no totals.
type Commit struct {
	At         time.Time `json:"at"`
	Step       string    `json:"step"`
	SnapshotID int64     `json:"snapshot"`
	RunID      string    `json:"run_id"`
	Before     *Size     `json:"before,omitempty"`
	After      *Size     `json:"after,omitempty"`
}

// Size counts the live files of a snapshot.
type Size struct {
	DataFiles   int64 `json:"data_files"`
	DeleteFiles int64 `json:"delete_files"`
	Bytes       int64 `json:"bytes"` // of both kinds of file
}

func (s Size) files() int64 { return s.DataFiles + s.DeleteFiles }

// sizesOf returns the size of a snapshot's parent and its own. It needs only the snapshot's summary, because
// the parent may have expired.
func sizesOf(s *table.Snapshot) (before, after *Size) {
	if s.Summary == nil || min(s.Summary.Properties.GetInt64("total-data-files", -1), s.Summary.Properties.GetInt64("total-files-size", -1)) < 0 {
		return nil, nil
	}
	count := func(key string) int64 { return history.Count(s, key) }
	after = &Size{count("total-data-files"), count("total-delete-files"), count("total-files-size")}
	return &Size{
		DataFiles:   after.DataFiles - count("added-data-files") + count("deleted-data-files"),
		DeleteFiles: after.DeleteFiles - count("added-delete-files") + count("removed-delete-files"),
		Bytes:       after.Bytes - count("added-files-size") + count("removed-files-size"),
	}, after
}

// NewHistory returns the history of the current snapshot. It reads no files.
func NewHistory(meta table.Metadata) History {
	h := History{Commits: []Commit{}}
	for s := range history.Ancestry(meta, meta.CurrentSnapshot()) {
		h.Snapshots++
		if step := history.StepOf(s); step != "" {
			c := Commit{At: time.UnixMilli(s.TimestampMs).UTC(), Step: step, SnapshotID: s.SnapshotID, RunID: s.Summary.Properties[history.KeyRunID]}
			c.Before, c.After = sizesOf(s)
			h.Commits = append(h.Commits, c)
		}
	}
	slices.Reverse(h.Commits)
	return h
}

// WriteText writes one line for each commit, followed by their combined effect.
func (h History) WriteText(w io.Writer, o TextOptions) error {
	text := fmt.Sprintf("%s: no commit by compactor in %s of branch %s\n",
		tablename.Escape(h.Table), textfmt.Count(h.Snapshots, "retained snapshot"), tablename.Escape(cmp.Or(h.Branch, table.MainBranch)))
	if len(h.Commits) > 0 {
		text = formatGrid(h.columns(), o) + "\n" + h.total() + "\n"
	}
	if _, err := io.WriteString(w, text); err != nil {
		return fmt.Errorf("write history: %w", err)
	}
	return nil
}

func (h History) columns() []column {
	arrow := func(title string, format func(Size) string) column {
		return column{cells: cellsOf(title, h.Commits, func(c Commit) string {
			if c.After == nil {
				return "?"
			}
			return format(*c.Before) + " → " + format(*c.After)
		})}
	}
	return []column{
		{alignLeft: true, cells: cellsOf("TIME (UTC)", h.Commits, func(c Commit) string { return c.At.Format("2006-01-02 15:04") })},
		{alignLeft: true, cells: cellsOf("STEP", h.Commits, func(c Commit) string { return tablename.Escape(c.Step) })},
		{alignLeft: true, cells: cellsOf("SNAPSHOT", h.Commits, func(c Commit) string { return strconv.FormatInt(c.SnapshotID, 10) })},
		arrow("FILES", func(s Size) string { return humanize.Comma(s.files()) }),
		arrow("SIZE", func(s Size) string { return textfmt.Bytes(s.Bytes) }),
	}
}

func (h History) total() string {
	var files, bytes int64
	for _, c := range h.Commits {
		if c.After == nil {
			return "Total: " + textfmt.Count(len(h.Commits), "commit")
		}
		files = files + c.Before.files() - c.After.files()
		bytes = bytes + c.Before.Bytes - c.After.Bytes
	}

	fewer := textfmt.Count(files, "fewer file")
	less := textfmt.Bytes(bytes) + " less"
	if files < 0 {
		fewer = textfmt.Count(-files, "more file")
	}
	if bytes < 0 {
		less = textfmt.Bytes(-bytes) + " more"
	}
	return fmt.Sprintf("Total: %s, %s, %s live data", textfmt.Count(len(h.Commits), "commit"), fewer, less)
}

// Point is the size of a table after a commit.
type Point struct {
	At           time.Time
	Files, Bytes int64
}

// maxPoints limits the size of a chart.
const maxPoints = 600

// historyPoints returns the sizes of the current snapshot and its ancestors, oldest first. Of a long history,
// it keeps the commits with the most and the fewest files in each interval.
func historyPoints(meta table.Metadata) (points []Point) {
	for s := range history.Ancestry(meta, meta.CurrentSnapshot()) {
		if _, size := sizesOf(s); size != nil {
			points = append(points, Point{time.UnixMilli(s.TimestampMs).UTC(), size.files(), size.Bytes})
		}
	}
	slices.Reverse(points)
	if len(points) <= maxPoints {
		return points
	}

	kept := []Point{points[0]}
	for interval := range slices.Chunk(points[1:len(points)-1], 2*len(points)/maxPoints+1) {
		fewest, most := 0, 0
		for i, p := range interval {
			if p.Files < interval[fewest].Files {
				fewest = i
			}
			if p.Files > interval[most].Files {
				most = i
			}
		}
		kept = append(kept, interval[min(fewest, most)], interval[max(fewest, most)])
	}
	return append(kept, points[len(points)-1])
}
