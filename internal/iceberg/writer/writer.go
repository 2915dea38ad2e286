package writer

import (
	"cmp"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
)

// Summary keys in which any writer may name itself.
const (
	EngineNameKey    = "engine-name"
	EngineVersionKey = "engine-version"

	appNameKey = "app-name"
	appIDKey   = "app-id"
)

// Traits describe how a program commits. The zero value describes an unknown program.
type Traits struct {
	// ValidatesDeletes means that its commit fails if a data file from which it deletes rows has left the table.
	ValidatesDeletes bool
	// MayReplay means that after a restart, it can commit files again that were compacted and deleted long ago.
	// Restoring such a file would duplicate its rows.
	MayReplay bool
	// UpsertsByPrimaryKey means that it adds equality deletes to a table with a primary key as soon as it receives an
	// update.
	UpsertsByPrimaryKey bool
}

// Writer is the program that committed a snapshot.
type Writer struct {
	Name    string // such as "spark" or "kafka-connect"; empty if the summary does not identify the program
	Version string // empty if unknown

	Traits
}

// String returns the name of the writer, with its version if that is known.
func (w Writer) String() string { return strings.TrimSpace(w.Name + " " + w.Version) }

// Of identifies the writer of a snapshot by the engine name in its summary, or else by the keys of a known program, or
// else by its application name. Keys that only repeat another writer's bookmark do not count; see [CopiesOf].
//
// A program that embeds a streaming sink may report its own engine name. It has the sink's risks, MayReplay and
// UpsertsByPrimaryKey, but is not trusted to validate deletes.
func Of(s *table.Snapshot) (w Writer) {
	summary := history.Summary(s).Properties
	var signs []int // indexes in programs
	isCopy := CopiesOf(s)
	for key := range summary {
		if i, _ := lookUpKey(key); i >= 0 && programs[i].engine != "" && !isCopy(key) {
			signs = append(signs, i)
		}
	}

	if w.Name = summary[EngineNameKey]; w.Name != "" {
		w.Version = summary[EngineVersionKey]
	} else if len(signs) > 0 {
		w.Name = programs[slices.Min(signs)].engine
	} else {
		return Writer{Name: cmp.Or(summary[appNameKey], summary[appIDKey])}
	}

	for i := range programs {
		p := &programs[i]
		isNamed := strings.EqualFold(p.engine, w.Name)
		if isNamed {
			w.ValidatesDeletes = p.ValidatesDeletes
		}
		if isNamed || slices.Contains(signs, i) {
			w.MayReplay = w.MayReplay || p.MayReplay
			w.UpsertsByPrimaryKey = w.UpsertsByPrimaryKey || p.UpsertsByPrimaryKey
		}
	}
	return w
}
