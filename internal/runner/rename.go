package runner

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/config"
	"compactor/internal/result"
	"compactor/internal/tablename"
)

// An entry of the configuration finds its table by name, so a rename would silently drop the entry's retention. The
// table's hint therefore remembers the name. Without a hint, a location that ends in the name shows it too, because most
// catalogs derive the location from the first name.

// knownName is a name of the table with the given UUID.
type knownName struct {
	Name string `json:"name"`
	UUID string `json:"table-uuid"`
}

// missedEntries returns the patterns that match no table, but may have been meant for this one.
func (t Target) missedEntries() []config.NearMiss {
	if t.hint == nil {
		return t.Runner.nearMisses
	}
	uuid := catalog.IdentityOf(t.Table).UUID()
	return slices.DeleteFunc(slices.Concat(t.Runner.nearMisses, t.hint.renamed), func(miss config.NearMiss) bool {
		return miss.Kind == config.Typo && slices.Contains(t.hint.Lookalikes, knownName{Name: miss.Pattern, UUID: uuid})
	})
}

// trackLookalikes records the entries that could be typos of the table's name, but name another table. They then stop
// nothing once that table is dropped.
func (t Target) trackLookalikes(ctx context.Context, entries []*config.TablePolicy, current knownName) {
	var lookalikes []knownName
	for _, entry := range entries {
		if config.CorrectTypo(entry.Match, current.Name) == "" {
			continue
		}
		lookalike := knownName{Name: entry.Match, UUID: current.UUID}
		isOthers := slices.Contains(t.hint.Lookalikes, lookalike)
		if !isOthers {
			isOthers = t.Runner.lookUpPattern(ctx, entry.Match).hasTable
		}
		if isOthers {
			lookalikes = append(lookalikes, lookalike)
		}
	}

	if !slices.Equal(lookalikes, t.hint.Lookalikes) {
		t.hint.Lookalikes = lookalikes
		t.hint.isDirty = true
	}
}

// trackName finds the entries that a rename has left without their table, which then stop the table's deletions. If
// there are none, it updates the name in the hint. It reads the hint only if an entry names a table.
func (t Target) trackName(ctx context.Context, j Job) {
	r, h := t.Runner, t.hint
	entries := r.Config.NamedEntries()
	deletes := slices.ContainsFunc(j.Steps, func(op Operation) bool {
		effects := result.EffectsOf(op.Traits().Name)
		return effects.RemovesRows || effects.DeletesFiles
	})
	if len(entries) == 0 || (j.Explicit && !deletes) {
		return
	}
	t.loadHint(ctx)

	current := knownName{Name: policyName(t.Table.Identifier()), UUID: catalog.IdentityOf(t.Table).UUID()}
	t.trackLookalikes(ctx, entries, current)

	hasEntry := false
	for _, entry := range entries {
		isCurrent := r.Config.Matches(entry.Match, current.Name)
		wasEarlier := h.Known.UUID == current.UUID && r.Config.Matches(entry.Match, h.Known.Name)
		if h.Known == (knownName{}) {
			wasEarlier = wasCreatedAs(t.Table, entry.Match)
		}
		hasEntry = hasEntry || isCurrent || wasEarlier
		if isCurrent || !wasEarlier {
			continue
		}

		// If the table has an entry under its new name, or another table has taken the old name, the hint follows the new name.
		miss := config.NearMiss{Kind: config.Renamed, Pattern: entry.Match, Meant: config.Reading{Glob: "*"}, Example: t.Name, Entry: entry}
		if !r.Config.IsSettled(miss, current.Name) && !r.lookUpPattern(ctx, entry.Match).hasTable {
			h.renamed = append(h.renamed, miss)
		}
	}

	if hasEntry && len(h.renamed) == 0 && h.Known != current {
		h.Known = current
		h.isDirty = true
	}
}

// wasCreatedAs reports whether the table's location was derived from name. The end of a longer name in the table's
// namespace does not count: for dev.sales.orders, the location dev/sales/orders is no sign of sales.orders.
func wasCreatedAs(tbl *table.Table, name string) bool {
	location, ident := tbl.Location(), tbl.Identifier()
	inNamespace := slices.Concat(ident[:len(ident)-1], table.Identifier{path.Base(location)})
	isEndOfLongerName := endsInName(location, tablename.String(inNamespace)) && config.MatchTable("*."+name, policyName(inNamespace))
	return endsInName(location, name) && !isEndOfLongerName
}

// endsInName reports whether a location ends in namespace/table or namespace.db/table.
func endsInName(location, name string) bool {
	dotted := strings.NewReplacer(".db/", ".", "/", ".").Replace(strings.TrimRight(location, "/"))
	return config.MatchTable("*."+name, dotted)
}

// trackNameOfDisabled stores the name of a table that an entry disables by its name. Nothing else loads such a table,
// and a failure is ignored.
func (r *Runner) trackNameOfDisabled(ctx context.Context, ident table.Identifier, j Job) {
	namesTable := func(entry *config.TablePolicy) bool {
		return entry.Disabled && r.Config.Matches(entry.Match, policyName(ident))
	}
	if j.Explicit || r.DryRun || !slices.ContainsFunc(r.Config.NamedEntries(), namesTable) {
		return
	}

	ctx, cancel := context.WithTimeout(catalog.WithoutWarnings(ctx), hintTimeout)
	defer cancel()
	if t, err := r.Load(ctx, ident); err == nil && !endsInName(t.Table.Location(), tablename.String(ident)) {
		t.hint = &hint{}
		t.trackName(ctx, j)
		t.saveHint(ctx)
	}
}
