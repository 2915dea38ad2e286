package rowsort

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/alecthomas/participle/v2"
	"github.com/alecthomas/participle/v2/lexer"
	"github.com/apache/iceberg-go"
)

// column is the syntax of one sort key. The type name appears in parser errors.
type column struct {
	Transform string `parser:"( @Word '('"`
	Width     string `parser:"  ( @Word ',' )?"`
	Column    string `parser:"  @(Word | Quoted) ')' | @(Word | Quoted) )"`
	Direction string `parser:"@( 'asc':Word | 'desc':Word )?"`
	Nulls     string `parser:"( 'nulls':Word @( 'first':Word | 'last':Word ) )?"`
}

// Patterns for the dot-separated parts of a name. A quote is escaped by doubling it.
const (
	plainPart  = "[^\\s(),\"`.]+"
	quotedPart = "(?:\"(?:[^\"]|\"\")*\"|`(?:[^`]|``)*`)"
)

var orderParser = participle.MustBuild[struct {
	Keys []column `parser:"@@ (',' @@)*"`
}](
	participle.Lexer(lexer.MustSimple([]lexer.SimpleRule{
		{Name: "Quoted", Pattern: "(?:" + plainPart + `\.)*` + quotedPart + `(?:\.(?:` + plainPart + "|" + quotedPart + "))*"},
		{Name: "Word", Pattern: "[^\\s(),\"`]+"},
		{Name: "Sign", Pattern: `[(),]`},
		{Name: "space", Pattern: `\s+`},
	})),
	participle.CaseInsensitive("Word"),
	participle.Map(func(t lexer.Token) (lexer.Token, error) {
		t.Value = regexp.MustCompile(quotedPart).ReplaceAllStringFunc(t.Value, func(part string) string {
			return strings.ReplaceAll(part[1:len(part)-1], part[:1]+part[:1], part[:1])
		})
		return t, nil
	}, "Quoted"),
	participle.UseLookahead(2),
)

// Parse parses a comma-separated list of sort keys. Each key is a column or a transform of a column,
// with an optional direction (asc, desc) and null order (nulls first, nulls last). By default nulls
// sort first in ascending order and last in descending order.
//
//	region, ts desc nulls last, bucket(16, id), truncate(4, "odd name"), day(ts)
//
// Struct fields use dotted names. Names with characters other than letters, digits, dots and
// underscores go in double quotes or backticks. The error wraps ErrUnsupported.
func Parse(input string, schema *iceberg.Schema) (Order, error) {
	keys, err := parseKeys(input)
	if err != nil {
		return Order{}, fmt.Errorf("%w: %w", ErrUnsupported, err)
	}

	var out Order
	for _, k := range keys {
		transform, err := k.transform()
		if err != nil {
			return Order{}, fmt.Errorf("%w: %w", ErrUnsupported, err)
		}
		field, err := FindColumn(schema, k.Column)
		if err != nil {
			return Order{}, fmt.Errorf("%w: %w", ErrUnsupported, err)
		}
		key, err := NewKey(schema, field.ID, transform)
		if err != nil {
			return Order{}, err
		}

		key.Descending = strings.EqualFold(k.Direction, "desc")
		key.NullsFirst = (!key.Descending && k.Nulls == "") || strings.EqualFold(k.Nulls, "first")
		out.Keys = append(out.Keys, key)
	}
	return out, nil
}

// CheckSyntax validates a sort order without resolving its columns.
func CheckSyntax(input string) error {
	keys, err := parseKeys(input)
	for _, k := range keys {
		if err == nil {
			_, err = k.transform()
		}
	}
	return err
}

// ParseNames parses a comma-separated list of column names, quoted as for Parse.
func ParseNames(input string) ([]string, error) {
	keys, err := parseKeys(input)
	var names []string
	for _, k := range keys {
		if k != (column{Column: k.Column}) {
			return nil, fmt.Errorf("unexpected transform or ordering on %s: expected column names separated by commas", k.Column)
		}
		names = append(names, k.Column)
	}
	return names, err
}

// zorderCall matches Spark's syntax for clustering, such as zorder(a, b).
var zorderCall = regexp.MustCompile(`(?i)^\s*zorder\s*\(`)

func parseKeys(input string) ([]column, error) {
	if zorderCall.MatchString(input) {
		return nil, errors.New("zorder is not a sort transform: use compact --strategy zorder --cluster-by COLUMNS")
	}

	tree, err := orderParser.ParseString("", input)
	if parseErr, ok := errors.AsType[participle.Error](err); ok {
		return nil, fmt.Errorf("character %d: %s", parseErr.Position().Column, parseErr.Message())
	}
	return tree.Keys, err //nolint:wrapcheck // The parser has no other errors.
}

// FindColumn looks up a column by exact name, or else by a unique case-insensitive match.
func FindColumn(schema *iceberg.Schema, name string) (iceberg.NestedField, error) {
	if field, known := schema.FindFieldByName(name); known {
		return field, nil
	}

	names, err := iceberg.IndexByName(schema)
	if err != nil {
		return iceberg.NestedField{}, fmt.Errorf("index column names: %w", err)
	}
	maps.DeleteFunc(names, func(other string, _ int) bool { return !strings.EqualFold(other, name) })
	if len(names) > 1 {
		return iceberg.NestedField{}, fmt.Errorf("column name %s is ambiguous: it may be %s", name, strings.Join(slices.Sorted(maps.Keys(names)), " or "))
	}

	field, known := schema.FindFieldByNameCaseInsensitive(name)
	if !known {
		return field, fmt.Errorf("the table has no column %s", name)
	}
	return field, nil
}

func (c column) transform() (iceberg.Transform, error) {
	kind := strings.ToLower(c.Transform)
	switch kind {
	case "":
		return iceberg.IdentityTransform{}, nil
	case "bucket", "truncate":
		width, err := strconv.Atoi(c.Width)
		if err != nil || width < 1 || width > 1<<30 {
			return nil, fmt.Errorf("%s takes a number and a column, such as %[1]s(16, id); found %q", kind, c.Width)
		}
		kind = fmt.Sprintf("%s[%d]", kind, width)
	case "years", "months", "days", "hours", "year", "month", "day", "hour", "identity":
		if c.Width != "" {
			return nil, fmt.Errorf("%s takes a column and no number; found %q", kind, c.Width)
		}
		kind = strings.TrimSuffix(kind, "s")
	default:
		return nil, fmt.Errorf("unknown transform %q", c.Transform)
	}
	return iceberg.ParseTransform(kind) //nolint:wrapcheck // wrapped by the caller
}

// quote quotes a name if Parse requires it.
func quote(name string) string {
	plain := strings.IndexFunc(name, func(r rune) bool {
		return r != '_' && r != '.' && (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
	}) < 0
	if plain && name != "" {
		return name
	}
	return "`" + strings.ReplaceAll(name, "`", "``") + "`" // Spark's quoting style
}
