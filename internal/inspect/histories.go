package inspect

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// Histories is the recent history of several tables.
type Histories struct {
	Since    time.Time `json:"since"` // the tables list no earlier commit or removal
	ExitCode int       `json:"exit_code"`
	Tables   []History `json:"tables"`
	Failed   []Failure `json:"failed,omitempty"`
}

// WriteText writes one line for each table, the latest change first, and a total.
func (all Histories) WriteText(w io.Writer, o TextOptions) error {
	tables := slices.Clone(all.Tables)
	slices.SortStableFunc(tables, func(a, b History) int {
		return b.LastChange.Truncate(time.Minute).Compare(a.LastChange.Truncate(time.Minute))
	})

	text := "Changes since " + all.Since.UTC().Format(minuteLayout) + " UTC\n\n"
	if len(tables) > 0 {
		text += formatGrid(overviewColumns(tables), o) + "\n" + strings.Join(textfmt.Wrap(all.total(), o.Width-2), "\n  ") + "\n"
	}
	for _, f := range all.Failed {
		text += f.Table + ": " + tablename.EscapeAndJoinLines(f.Error) + "\n"
	}
	if _, err := io.WriteString(w, text); err != nil {
		return fmt.Errorf("write history: %w", err)
	}
	return nil
}

func overviewColumns(tables []History) []column {
	arrow := func(title string, dropOrder int, format func(Size) string) column {
		return column{dropOrder: dropOrder, cells: cellsOf(title, tables, func(h History) string {
			switch before, after, isKnown := h.effect(); {
			case isKnown:
				return format(before) + " → " + format(after)
			case len(h.Commits) > 0:
				return "?"
			default:
				return "-"
			}
		})}
	}
	count := func(title string, dropOrder int, format func(int64) string, value func(History) int64) column {
		return column{dropOrder: dropOrder, cells: cellsOf(title, tables, func(h History) string {
			if value(h) == 0 {
				return "-"
			}
			return format(value(h))
		})}
	}

	columns := []column{
		{alignLeft: true, flexible: true, cells: cellsOf("TABLE", tables, func(h History) string { return tablename.Escape(h.Table) })},
		{alignLeft: true, dropOrder: 2, cells: cellsOf("LAST CHANGE", tables, func(h History) string {
			if h.LastChange.IsZero() {
				return "-"
			}
			return h.LastChange.Format(minuteLayout)
		})},
		{alignLeft: true, cells: cellsOf("STEPS", tables, func(h History) string { return cmp.Or(tablename.Escape(strings.Join(h.steps(), ", ")), "-") })},
		arrow("FILES", 1, func(s Size) string { return humanize.Comma(s.files()) }),
		arrow("SIZE", 5, func(s Size) string { return textfmt.Bytes(s.Bytes) }),
		count("TRASHED", 4, textfmt.Bytes, History.bytesTrashed),
	}
	if slices.ContainsFunc(tables, func(h History) bool { return h.recordsDropped() > 0 }) {
		columns = append(columns, count("ROWS DROPPED", 3, humanize.Comma, History.recordsDropped))
	}
	return columns
}

// steps returns the steps of the commits and removals, each once.
func (h History) steps() (steps []string) {
	add := func(step string) {
		if !slices.Contains(steps, step) {
			steps = append(steps, step)
		}
	}
	for _, c := range h.Commits {
		add(c.Step)
	}
	for _, r := range h.Removals {
		switch r.Kind {
		case removedExpired:
			add("expire")
		default:
			add(r.Kind)
		}
	}
	return steps
}

func (h History) bytesTrashed() (bytes int64) {
	for _, r := range h.Removals {
		bytes += r.Bytes
	}
	return bytes
}

func (h History) recordsDropped() (records int64) {
	for _, c := range h.Commits {
		records += c.RecordsDropped
	}
	return records
}

func (all Histories) total() string {
	var changed, commits int
	var files, bytes, trashed int64
	for _, h := range all.Tables {
		changed += min(1, len(h.Commits)+len(h.Removals))
		commits += len(h.Commits)
		trashed += h.bytesTrashed()
		if before, after, isKnown := h.effect(); isKnown {
			files += before.files() - after.files()
			bytes += before.Bytes - after.Bytes
		}
	}

	text := describeEffect(commits, files, bytes)
	if trashed > 0 {
		text += ", " + textfmt.Bytes(trashed) + " moved to the trash"
	}
	return fmt.Sprintf("%s; %d of %s changed", text, changed, textfmt.Count(len(all.Tables), "table"))
}
