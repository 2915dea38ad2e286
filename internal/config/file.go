package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"compactor/internal/limits"
	"compactor/internal/tablename"
)

// setting is an unparsed value and its origin.
type setting struct {
	raw    string
	props  Properties
	origin Origin
}

// assign parses the setting of an entry into the field that ptr points to.
func (s setting) assign(ptr any) error {
	if column, isColumn := ptr.(*TimeColumn); isColumn {
		return column.set(s)
	}
	return parseInto(ptr, s.raw)
}

// file holds the unparsed values of a configuration file.
type file struct {
	// settings are the values by key.
	settings map[string]setting
	// sections records the sections that are present. An empty mapping is present; a null is not.
	sections map[string]bool
	tables   []tableEntry
	warnings Violations
	// emptyKeys lists the keys that are present but have no value.
	emptyKeys []string
}

// tableEntry is an element of the "tables" list.
type tableEntry struct {
	settings map[string]setting
	origin   Origin
}

// reader walks the YAML nodes of a file and collects violations.
type reader struct {
	path       string
	violations Violations
	emptyKeys  []string
}

// parseFile parses a YAML configuration. It returns the readable settings even if there are violations.
func parseFile(path string, data []byte) (*file, Violations) {
	r := &reader{path: path}
	root := r.readDocument(data)
	f := &file{settings: map[string]setting{}, sections: map[string]bool{}}
	if root != nil {
		r.readNative(root, f)
	}
	f.emptyKeys = r.emptyKeys
	return f, r.violations
}

// readDocument returns the root mapping, or nil if the document is empty or invalid.
func (r *reader) readDocument(data []byte) *yaml.Node {
	if err := limits.Configuration().Check(int64(len(data))); err != nil {
		r.violations.add("", r.originOf(&yaml.Node{}, ""), "the file %v", err)
		return nil
	}

	dec := yaml.NewDecoder(bytes.NewReader(data))
	var doc, second yaml.Node
	err := dec.Decode(&doc)
	if errors.Is(err, io.EOF) {
		return nil
	}
	if err != nil {
		r.violations.add("", Origin{Kind: FromFile, Name: r.path, Path: r.path, Line: yamlLine(err)}, "invalid YAML: %s%s",
			strings.TrimPrefix(err.Error(), "yaml: "), whiteSpaceAdvice(string(data)))
		return nil
	}
	if err := dec.Decode(&second); !errors.Is(err, io.EOF) {
		r.violations.add("", r.originOf(&second, ""), "there is more than one document in the file")
	}

	root := resolveAlias(doc.Content[0])
	if isNull(root) {
		return nil
	}
	if err := new(expansion).add(root, 0, 0); err != nil {
		r.violations.add("", r.originOf(root, ""), "the file %v", err)
		return nil
	}
	if root.Kind != yaml.MappingNode {
		r.violations.add("", r.originOf(root, ""), "the file must be a mapping of sections such as catalog: and claim:")
		return nil
	}
	return root
}

// whiteSpaceAdvice names the first line of invalid YAML with a character that only looks like spaces, or returns "".
func whiteSpaceAdvice(text string) string {
	for i, line := range strings.Split(text, "\n") {
		if strings.HasPrefix(strings.TrimLeft(line, " "), "\t") {
			return fmt.Sprintf("; line %d is indented with a tab: use spaces", i+1)
		}
		if strings.Contains(line, "\u00a0") {
			return fmt.Sprintf("; line %d has a no-break space: use a plain space", i+1)
		}
	}
	return ""
}

// yamlLine returns the line number in a YAML error message, or 1 if there is none.
func yamlLine(err error) int {
	_, after, _ := strings.Cut(err.Error(), "line ")
	line := 1
	_, _ = fmt.Sscanf(after, "%d", &line)
	return line
}

func (r *reader) readNative(root *yaml.Node, f *file) {
	known := newSchema(allKeys())
	r.forEachPair(root, "", func(name string, k, v *yaml.Node) {
		if name == "tables" {
			f.tables = r.readTables(v)
			return
		}
		r.readEntry(scope{schema: known, settings: f.settings, sections: f.sections}, name, k, v)
	})

	for name, s := range f.settings {
		switch k := known[name]; {
		case k.name != name || s.raw == "": // A _file key holds only a path.
		case k.isSecret():
			r.violations.add(name, s.origin, "a secret does not belong in this file: set %s, or use %s to read it from a file",
				envName(name), name+fileSuffix)
		case k.hasPassword(s.raw):
			r.violations.add(name, s.origin, "a password does not belong in this file: set %s, put the connection string in %s, or use %s to read it from a file",
				k.passwordAdvice, envName(name), name+fileSuffix)
		}
	}
}

func (r *reader) readTables(list *yaml.Node) []tableEntry {
	list = resolveAlias(list)
	if isNull(list) {
		return nil
	}
	if list.Kind != yaml.SequenceNode {
		r.violations.add("tables", r.originOf(list, "tables"), "must be a list of entries such as - match: \"sales.*\"")
		return nil
	}

	known := newSchema(tableEntryKeys())
	var out []tableEntry
	for i, item := range list.Content {
		item = resolveAlias(item)
		name := fmt.Sprintf("tables[%d]", i)
		if item.Kind != yaml.MappingNode {
			r.violations.add(name, r.originOf(item, name), "must be a mapping with a match key and the settings to override")
			continue
		}

		entry := tableEntry{settings: map[string]setting{}, origin: r.originOf(item, name)}
		r.forEachPair(item, name, func(key string, k, v *yaml.Node) {
			r.readEntry(scope{schema: known, settings: entry.settings, prefix: name}, key, k, v)
		})
		out = append(out, entry)
	}
	return out
}

// schema indexes keys by dotted name. A secret is also indexed by the name of its _file key.
type schema map[string]*key

func newSchema(keys []*key) schema {
	s := schema{}
	for _, k := range keys {
		s[k.name] = k
		if k.hasFileVariant() {
			s[k.name+fileSuffix] = k
		}
	}
	return s
}

// childNames returns the sorted names directly inside section, or nil if there is no such section.
func (s schema) childNames(section string) []string {
	seen := map[string]bool{}
	for full := range s {
		if rest, ok := strings.CutPrefix(full, joinKey(section, "")); ok {
			head, _, _ := strings.Cut(rest, ".")
			seen[head] = true
		}
	}
	return slices.Sorted(maps.Keys(seen))
}

// suggest returns advice for an unknown key: the same name in another section, a similar name in
// this section, or the list of valid names.
func (s schema) suggest(section, name string) string {
	if namesTTL(name) && s[keyTTLColumn] == nil {
		return ttlAdvice
	}

	var inOtherSections []string
	for _, full := range slices.Sorted(maps.Keys(s)) {
		if full == name || strings.HasSuffix(full, "."+name) {
			inOtherSections = append(inOtherSections, full)
		}
	}
	if len(inOtherSections) > 0 {
		return "; did you mean " + strings.Join(inOtherSections, " or ") + "?"
	}

	candidates := s.childNames(section)
	if section == "" && len(s.childNames("defaults")) > 0 {
		candidates = append(candidates, "tables")
	}
	if advice := didYouMean(section, name, candidates); advice != "" {
		return advice
	}
	return "; valid keys: " + strings.Join(candidates, ", ")
}

// didYouMean returns advice with the closest candidate, or "" if none is close.
func didYouMean(section, name string, candidates []string) string {
	if near := tablename.Nearest(name, candidates); near != "" {
		return "; did you mean " + joinKey(section, near) + "?"
	}
	return ""
}

func joinKey(section, name string) string {
	if section == "" {
		return name
	}
	return section + "." + name
}

// scope holds the schema and the destination for a part of the file.
type scope struct {
	schema   schema
	settings map[string]setting
	sections map[string]bool
	prefix   string // Prepended to key names in messages.
}

// needsValue reports whether a key is invalid without a value. A template with an unset variable must not fall back to
// a setting that deletes more. In a tables entry, the fallback can be any value of the defaults section.
func (sc scope) needsValue(name string) bool {
	if key, isDefault := strings.CutPrefix(name, "defaults."); isDefault {
		return isRetention(key)
	}
	return governsDeletion(name) || sectionOf(name) == sectionTTL
}

// readEntry reads a key or, recursively, a section.
func (r *reader) readEntry(sc scope, full string, k, v *yaml.Node) {
	v = resolveAlias(v)
	label := joinKey(sc.prefix, full)
	known, isKey := sc.schema[full]
	children := sc.schema.childNames(full)

	switch {
	case isKey:
		_, mapping := known.newValue().(*Properties)
		mapping = mapping || (full == keyTTLColumn && v.Kind == yaml.MappingNode)
		if known.isList && known.name == full && v.Kind == yaml.SequenceNode {
			if v = r.joinList(known, label, v); v == nil {
				return
			}
		}
		s, hasValue := r.readValue(mapping, label, v)
		first, isRepeated := sc.settings[full]
		switch {
		case hasValue && isRepeated: // The key is given both with dots and nested.
			r.violations.add(label, r.originOf(k, label), "is already set on line %d", first.origin.Line)
		case hasValue:
			sc.settings[full] = s
		case v.Kind == yaml.ScalarNode && sc.needsValue(full):
			r.violations.add(label, s.origin, "has no value: set one, or remove the key")
		default:
			r.emptyKeys = append(r.emptyKeys, label)
		}
	case len(children) == 0 && len(r.violations) >= maxListedViolations: // Advice is slow to find.
		r.violations.add(label, r.originOf(k, label), "unknown key")
	case len(children) == 0:
		section := sectionOf(full)
		r.violations.add(label, r.originOf(k, label), "unknown key%s", sc.schema.suggest(section, strings.TrimPrefix(full, joinKey(section, ""))))
	case isNull(v) && !sc.needsValue(full+".enabled"):
	case v.Kind != yaml.MappingNode || (full == sectionTTL && len(v.Content) == 0):
		r.violations.add(label, r.originOf(v, label), "must be a mapping; valid keys: %s", strings.Join(children, ", "))
	default:
		if sc.sections != nil {
			sc.sections[full] = true
		}
		r.forEachPair(v, label, func(name string, k, v *yaml.Node) { r.readEntry(sc, joinKey(full, name), k, v) })
	}
}

// joinList returns the scalar that has the elements of a YAML list, separated by commas. It returns nil if an element
// is invalid. Each element is validated alone, because it could pass for the end of the previous one once it is joined.
func (r *reader) joinList(k *key, label string, list *yaml.Node) *yaml.Node {
	var elements []string
	for _, item := range list.Content {
		item = resolveAlias(item)
		if item.Kind != yaml.ScalarNode || isNull(item) || strings.TrimSpace(item.Value) == "" {
			r.violations.add(label, r.originOf(item, label), "each element of the list must be a single value that is not empty")
			return nil
		}
		if k.validate != nil {
			if err := k.validate(item.Value); err != nil {
				r.violations.add(label, r.originOf(item, label), "%v", err)
				return nil
			}
		}
		elements = append(elements, item.Value)
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: strings.Join(elements, ","), Line: list.Line}
}

// readValue reads a scalar, or a mapping if mapping is set. It reports whether there was a value.
func (r *reader) readValue(mapping bool, label string, v *yaml.Node) (setting, bool) {
	s := setting{origin: r.originOf(v, label)}
	if isNull(v) {
		return s, false
	}

	switch {
	case mapping && v.Kind == yaml.MappingNode:
		s.props = Properties{}
		r.forEachPair(v, label, func(name string, _, v *yaml.Node) {
			v = resolveAlias(v)
			if v.Kind != yaml.ScalarNode {
				r.violations.add(label+"."+name, r.originOf(v, label), "must be a string")
				return
			}
			s.props[name] = v.Value
		})
		return s, true
	case mapping:
		r.violations.add(label, s.origin, "must be a mapping of names to strings")
		return s, false
	case v.Kind != yaml.ScalarNode:
		r.violations.add(label, s.origin, "must be a single value")
		return s, false
	}

	s.raw = v.Value
	return s, strings.TrimSpace(s.raw) != ""
}

// forEachPair calls f for each entry of a mapping. Duplicate keys and merge keys are violations.
func (r *reader) forEachPair(node *yaml.Node, label string, f func(name string, k, v *yaml.Node)) {
	lines := map[string]int{}
	for i := 0; i+1 < len(node.Content); i += 2 {
		k, v := resolveAlias(node.Content[i]), node.Content[i+1]
		name := k.Value
		switch {
		case k.Kind != yaml.ScalarNode || name == "":
			r.violations.add(label, r.originOf(k, label), "a key must be a non-empty string")
		case k.Tag == "!!merge":
			r.violations.add(label, r.originOf(k, label), "merge keys (<<) are not supported; list the keys explicitly")
		case lines[name] > 0:
			r.violations.add(joinKey(label, name), r.originOf(k, label), "is already set on line %d", lines[name])
		default:
			lines[name] = k.Line
			f(name, k, v)
		}
	}
}

func (r *reader) originOf(n *yaml.Node, name string) Origin {
	return Origin{Kind: FromFile, Name: name, Path: r.path, Line: max(n.Line, 1)}
}

func resolveAlias(n *yaml.Node) *yaml.Node {
	for n.Kind == yaml.AliasNode && n.Alias != nil {
		n = n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }
