package config

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
)

// Entry is an effective value with secrets redacted.
type Entry struct {
	Key    string `json:"key"`
	Value  string `json:"value"`
	Origin Origin `json:"origin"`
}

func (e Entry) isDefault() bool { return e.Origin.Kind == FromDefault }

// isPolicy reports whether the entry belongs to the policy of some tables, which Document.Policy resolves for one.
func (e Entry) isPolicy() bool {
	return strings.HasPrefix(e.Key, "defaults.") || strings.HasPrefix(e.Key, "tables[")
}

// Document is the printable form of a Config.
type Document struct {
	Format     string   `json:"format"`
	Path       string   `json:"path,omitempty"`
	Discovered string   `json:"discovered,omitempty"` // The sources that were found by searching.
	Values     []Entry  `json:"values"`
	Table      string   `json:"table,omitempty"`
	Policy     []Entry  `json:"policy,omitempty"`
	Warnings   []string `json:"warnings,omitempty"`
	Error      string   `json:"error,omitempty"` // Why the table's policy is invalid.

	// OmitsDefaults limits the text to the settings that apply to Table and are not left at their defaults.
	OmitsDefaults bool `json:"-"`
}

// Describe returns every effective value, redacted, with its origin. If table is not empty, it also
// returns the policy of that table given its properties.
func (c *Config) Describe(table string, props map[string]string) Document {
	d := Document{Format: Format, Path: c.Path, Discovered: c.Discovery.String(), Values: c.Entries(), Table: table, Warnings: c.Warnings}
	if table != "" {
		d.Policy = c.PolicyEntries(table, props)
	}
	return d
}

// WriteText writes the document in aligned columns.
func (d Document) WriteText(w io.Writer) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	rows := func(title string, entries []Entry) {
		_, _ = fmt.Fprintf(tw, "%s\tVALUE\tORIGIN\n", title) // Flush returns the error.
		for _, e := range entries {
			_, _ = fmt.Fprintf(tw, "%s\t%s\t%s\n", e.Key, cmp.Or(e.Value, "-"), e.Origin)
		}
	}

	if d.Discovered != "" {
		_, _ = fmt.Fprintf(tw, "Using %s\n\n", d.Discovered)
	}
	if d.OmitsDefaults {
		d.Values = slices.DeleteFunc(slices.Clone(d.Values), func(e Entry) bool { return e.isDefault() || e.isPolicy() })
		d.Policy = slices.DeleteFunc(slices.Clone(d.Policy), Entry.isDefault)
	}
	rows("KEY", d.Values)
	if d.Table != "" && len(d.Policy) > 0 {
		_, _ = fmt.Fprint(tw, "\t\t\n")
		rows("POLICY OF "+d.Table, d.Policy)
	}
	if d.OmitsDefaults {
		_, _ = fmt.Fprintf(tw, "\nAll other settings of %s have their defaults, which -v lists.\n", d.Table)
	}
	if err := tw.Flush(); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	return nil
}

// Entries returns the effective values in definition order, followed by the per-table overrides.
func (c *Config) Entries() []Entry {
	var out []Entry
	for _, k := range allKeys() {
		if c.hasSection(k) {
			out = append(out, Entry{Key: k.name, Value: formatValue(k.field(c)), Origin: c.origins[k.name]})
		}
	}

	for i := range c.Tables {
		t := &c.Tables[i]
		for _, k := range tableEntryKeys() {
			if o, set := t.Set[k.name]; set || k.name == keyMatch {
				out = append(out, Entry{Key: fmt.Sprintf("tables[%d].%s", i, k.name), Value: formatValue(k.field(t)), Origin: o})
			}
		}
	}
	return out
}

// PolicyEntries returns a table's effective policy. The first entry is the "disabled" key.
func (c *Config) PolicyEntries(table string, props map[string]string) []Entry {
	p, origins, _ := c.resolve(table, props)
	disabled, by := c.disabledBy(table, props)
	out := []Entry{{Key: keyDisabled, Value: formatValue(&disabled), Origin: by}}
	for _, k := range entryPolicyKeys() {
		if sectionOf(k.name) == sectionTTL && !p.TTL.Enabled {
			continue
		}
		out = append(out, Entry{Key: k.name, Value: formatValue(k.field(&p)), Origin: origins[k.name]})
	}
	return out
}
