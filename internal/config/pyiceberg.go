package config

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/catalog/sql"
)

const pyIcebergFileName = ".pyiceberg.yaml"

// pyConfig is PyIceberg's configuration: its file, overridden by PYICEBERG_ variables.
type pyConfig struct {
	defaultCatalog setting
	catalogs       map[string]*pyCatalog // By lowercase name.
}

// pyCatalog is an entry under "catalog".
type pyCatalog struct {
	name    setting
	sources []string
	values  map[string]setting // By lowercase name. Nested keys are joined with dots.
}

// discoverPyIceberg selects a catalog from PyIceberg's configuration and adopts its settings.
func (m *merger) discoverPyIceberg() error {
	pyHome, _ := m.env("PYICEBERG_HOME")
	home, _ := m.env("HOME")
	path, raw, err := m.readFirst([]string{pyIcebergFileName}, pyHome.raw, home.raw, m.src.WorkDir)
	if err != nil {
		return err
	}

	py := &pyConfig{catalogs: map[string]*pyCatalog{}}
	violations := py.readFile(path, raw)
	py.readEnv(m)

	only := py.catalogs[catalog.DefaultName]
	m.cfg.Discovery.AcceptsAnyName = len(py.catalogs) == 1 && only != nil && only.kind() == sql.Name

	m.dropOtherPyCatalogs(py)
	identified := m.catalogIdentified()
	if len(violations) > 0 && !identified {
		m.violations = violations
		return nil
	}

	selected := m.selectPyCatalog(py, identified)
	if selected == nil {
		return nil
	}
	m.violations = violations
	m.adoptPyCatalog(selected)

	d := &m.cfg.Discovery
	d.PyIcebergCatalog = selected.name.raw
	d.Sources = append(d.Sources, fmt.Sprintf("catalog %s from %s", selected.name.raw, strings.Join(selected.sources, " and ")))
	return nil
}

// dropOtherPyCatalogs removes the catalogs that contradict the requested URI or type, so that their
// credentials are not sent elsewhere. It warns if one of them was requested by name.
func (m *merger) dropOtherPyCatalogs(py *pyConfig) {
	uri := m.requested(keyCatalogURI)
	kind := m.requested(keyCatalogType)
	named := py.find(cmp.Or(m.requested(keyCatalogName).raw, m.file.settings[keyCatalogName].raw))

	for key, c := range py.catalogs {
		var conflict Origin
		switch {
		case uri.raw != "" && !m.sameURI(uri.raw, c.values["uri"].raw):
			conflict = uri.origin
		case kind.raw != "" && kind.raw != c.kind():
			conflict = kind.origin
		default:
			continue
		}

		delete(py.catalogs, key)
		if c == named {
			m.file.warnings.add("", conflict, "differs from catalog %s in %s, so that catalog's credentials, warehouse and other settings "+
				"are ignored, which can change the claim realm; to use them, pass only --catalog", c.name.raw, c.sources[0])
		}
	}
}

// find returns the named catalog, or nil. Underscores also match the hyphens that they become in a
// name taken from a variable.
func (py *pyConfig) find(name string) *pyCatalog {
	name = strings.ToLower(name)
	return cmp.Or(py.catalogs[name], py.catalogs[strings.ReplaceAll(name, "_", "-")])
}

// selectPyCatalog returns the requested catalog, the default one or the only one. If flags have
// identified a catalog, it need not be among PyIceberg's.
func (m *merger) selectPyCatalog(py *pyConfig, identified bool) *pyCatalog {
	want := firstSetting(m.requested(keyCatalogName), m.file.settings[keyCatalogName])
	if want.raw == "" && (!identified || m.cfg.Discovery.AcceptsAnyName || py.find(py.defaultCatalog.raw) != nil) {
		want = py.defaultCatalog
	}

	entryName := want.raw
	if entryName == "" || m.cfg.Discovery.AcceptsAnyName {
		entryName = catalog.DefaultName
	}
	if c := py.find(entryName); c != nil {
		if want.raw != "" {
			c.name = want // A SQL catalog stores the name as the user spells it.
		}
		return c
	}

	names := slices.Sorted(maps.Keys(py.catalogs))
	spellings := make([]string, len(names))
	for i, name := range names {
		spellings[i] = py.catalogs[name].name.raw
	}

	switch {
	case len(names) == 0, want.raw != "" && identified:
	case want.raw != "":
		m.violations.add("", want.origin, "there is no catalog %q in %s; use --catalog with one of: %s",
			want.raw, py.catalogs[names[0]].sources[0], strings.Join(spellings, ", "))
	case len(names) == 1:
		return py.catalogs[names[0]]
	case !m.src.CatalogOptional:
		m.violations.add("", Origin{}, "there are several catalogs in %s; set default-catalog, or use --catalog with one of: %s",
			py.catalogs[names[0]].sources[0], strings.Join(spellings, ", "))
	}
	return nil
}

// entry returns the named catalog, creating it if necessary, and records that source contributes to it.
func (py *pyConfig) entry(name setting, source string) *pyCatalog {
	c := py.catalogs[strings.ToLower(name.raw)]
	if c == nil {
		c = &pyCatalog{name: name, values: map[string]setting{}}
		py.catalogs[strings.ToLower(name.raw)] = c
	}
	if !slices.Contains(c.sources, source) {
		c.sources = append(c.sources, source)
	}
	return c
}

func (py *pyConfig) readFile(path string, raw []byte) Violations {
	r := &reader{path: path}
	root := r.readDocument(raw)
	if root == nil {
		return r.violations
	}

	r.forEachPair(root, "", func(section string, _, v *yaml.Node) {
		switch strings.ToLower(section) {
		case "default-catalog":
			py.defaultCatalog, _ = r.readValue(false, section, v)
		case "catalog":
			r.forEachPair(v, section, func(name string, k, v *yaml.Node) {
				if v.Kind != yaml.MappingNode {
					r.violations.add("catalog", r.originOf(k, name), "%s must be a catalog name with properties such as uri indented below it", name)
					return
				}
				py.entry(setting{raw: name, origin: r.originOf(k, name)}, path).readNode(r, "", v)
			})
		}
	})
	return r.violations
}

// readNode flattens a YAML value. As in PyIceberg, every scalar is a string, so 0123 keeps its zero.
func (c *pyCatalog) readNode(r *reader, name string, node *yaml.Node) {
	switch node.Kind {
	case yaml.MappingNode:
		r.forEachPair(node, name, func(child string, _, v *yaml.Node) { c.readNode(r, joinKey(name, strings.ToLower(child)), v) })
	case yaml.SequenceNode:
		items := make([]string, len(node.Content))
		for i, item := range node.Content {
			items[i] = item.Value
		}
		c.values[name] = setting{raw: strings.Join(items, ","), origin: r.originOf(node, name)}
	default:
		c.values[name] = setting{raw: resolveAlias(node).Value, origin: r.originOf(node, name)}
	}
}

// readEnv applies variables such as PYICEBERG_CATALOG__MY_LAKE__S3__ACCESS_KEY_ID, which sets
// s3.access-key-id of the catalog my-lake.
func (py *pyConfig) readEnv(m *merger) {
	for _, pair := range m.src.Environ {
		variable, _, _ := strings.Cut(pair, "=")
		rest, isPyIceberg := strings.CutPrefix(strings.ToLower(variable), "pyiceberg_")
		if !isPyIceberg {
			continue
		}

		value, _ := m.env(variable)
		path := strings.SplitN(rest, "__", 3)
		for i := range path {
			path[i] = strings.NewReplacer("__", ".", "_", "-").Replace(path[i])
		}
		switch {
		case len(path) == 1 && path[0] == "default-catalog":
			py.defaultCatalog = value
		case len(path) == 3 && path[0] == "catalog":
			py.entry(setting{raw: path[1], origin: value.origin}, "PYICEBERG_* variables").values[path[2]] = value
		}
	}
}

// kind returns the catalog's type, or "" if it is neither set nor implied by the URI.
func (c *pyCatalog) kind() string {
	return cmp.Or(strings.ToLower(c.values["type"].raw), registry.InferType(c.values["uri"].raw))
}

// take removes the named values and returns the first that is not empty.
func (c *pyCatalog) take(names ...string) (first setting) {
	for _, name := range names {
		if first.raw == "" {
			first = c.values[name]
		}
		delete(c.values, name)
	}
	return first
}

// setDefault sets a value unless it is already set.
func (c *pyCatalog) setDefault(name string, s setting) {
	if c.values[name].raw == "" && s.raw != "" {
		c.values[name] = s
	}
}

// isPythonTrue reports whether PyIceberg reads a value as true.
func isPythonTrue(s setting) bool {
	return slices.Contains([]string{"y", "yes", "t", "true", "on", "1"}, strings.ToLower(s.raw))
}
