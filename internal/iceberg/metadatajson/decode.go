package metadatajson

import (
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
