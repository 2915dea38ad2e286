package metadatajson

import (
	"cmp"
	"errors"
	"io"
	"maps"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// Decode stores the members of document that into declares, and checks only the syntax of the
// others. It scans the document once, whereas iceberg-go scans each snapshot and column about ten times.
func Decode(document []byte, into any) error {
	return json.Unmarshal(document, into, lenientSyntax()) //nolint:wrapcheck // Callers name the document.
}

// lenientSyntax accepts the same documents as encoding/json, which iceberg-go uses.
func lenientSyntax() json.Options {
	return json.JoinOptions(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

// Members maps the names of an object's members to pointers that receive their values, or to the Members
// of a nested object.
type Members map[string]any

// Scan decodes the given members of the JSON object in r, and stops reading once it has all of them. The
// other members take no memory. A member that is absent is not an error.
func Scan(r io.Reader, members Members) error {
	return scanObject(jsontext.NewDecoder(r, lenientSyntax()), members, true)
}

// scanObject reads the object to its end unless isLast says that nothing after it is needed.
//
//nolint:wrapcheck // Callers name the document.
func scanObject(in *jsontext.Decoder, members Members, isLast bool) error {
	if start, err := in.ReadToken(); err != nil || start.Kind() != '{' {
		return cmp.Or(err, errors.New("expected a JSON object"))
	}

	missing := maps.Clone(members)
	for len(missing) > 0 || !isLast {
		name, err := in.ReadToken()
		if err != nil || name.Kind() == '}' {
			return err
		}
		target := missing[name.String()]
		delete(missing, name.String())

		switch target := target.(type) {
		case nil:
			err = in.SkipValue()
		case Members:
			err = scanObject(in, target, isLast && len(missing) == 0)
		default:
			err = json.UnmarshalDecode(in, target)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
