package config

import (
	_ "embed"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"text/template"
)

// referenceTemplate is the configuration reference with placeholders for the key tables.
//
//go:embed reference.md.tmpl
var referenceTemplate string

// writeReference writes the content of docs/reference/configuration.md to w. The page describes
// the file formats and each key's default, range, environment variable and meaning.
func writeReference(w io.Writer) error {
	t, err := template.New("reference").Parse(referenceTemplate)
	if err != nil {
		return fmt.Errorf("parse the reference template: %w", err)
	}

	data := map[string]string{
		"Catalog": keyTable(keysWithPrefix(allKeys(), "catalog."), true),
		"S3":      keyTable(keysWithPrefix(allKeys(), "storage.s3."), true),
		"Azure":   keyTable(keysWithPrefix(allKeys(), "storage.azure."), true),
		"GCS":     keyTable(keysWithPrefix(allKeys(), "storage.gcs."), true),
		"Storage": keyTable(keysWithPrefix(allKeys(), "storage.override"), true),
		"Claim":   keyTable(keysWithPrefix(allKeys(), "claim."), true),
		"Policy":  keyTable(policyKeys(), false),
		"TTL":     withoutLastColumn(keyTable(ttlKeys(), false)),
		"Spark":   keyTable(keysWithPrefix(allKeys(), "spark."), true),
		"Metrics": keyTable(keysWithPrefix(allKeys(), "metrics."), true),
	}
	if err := t.Execute(w, data); err != nil {
		return fmt.Errorf("write the reference: %w", err)
	}
	return nil
}

func withoutLastColumn(markdownTable string) string {
	return regexp.MustCompile(`(?m)[^|\n]*\|$`).ReplaceAllString(markdownTable, "")
}

// keysWithPrefix returns the keys whose names begin with prefix.
func keysWithPrefix(keys []*key, prefix string) []*key {
	var out []*key
	for _, k := range keys {
		if strings.HasPrefix(k.name, prefix) {
			out = append(out, k)
		}
	}
	return out
}

// keyTable formats keys as a Markdown table. The last column lists environment variables if env is
// true, and table properties otherwise.
func keyTable(keys []*key, env bool) string {
	var b strings.Builder
	last := "Environment"
	if !env {
		last = "Table property"
	}

	fmt.Fprintf(&b, "| Key | Type | Default | Meaning | %s |\n|---|---|---|---|---|\n", last)
	for _, k := range keys {
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s | %s |\n", k.name, typeLabel(k.newValue()), k.markdownDefault(), k.markdownDoc(), k.markdownNames(env))
	}
	return strings.TrimRight(b.String(), "\n")
}

// markdownDefault returns the key's default value formatted for the reference.
func (k *key) markdownDefault() string {
	if def := k.defaultText(); def != k.def {
		return def
	} else if def != "" {
		return "`" + def + "`"
	}
	return "none"
}

// typeLabel returns a human-readable name for the type that ptr points to.
func typeLabel(ptr any) string {
	switch ptr.(type) {
	case *bool, **bool:
		return "true or false"
	case *int:
		return "number"
	case *float64:
		return "ratio"
	case *Size:
		return "size"
	case *Retention:
		return "retention"
	case *Duration:
		return "duration"
	case *Secret:
		return "secret"
	case *DSN:
		return "connection string"
	case *URL:
		return "URL"
	case *Properties:
		return "mapping"
	case *TimeColumn:
		return "string or mapping"
	}
	return "string"
}

// markdownDoc returns the key's description, followed by its allowed values or range.
func (k *key) markdownDoc() string {
	out := k.doc
	if len(k.enum) > 0 {
		out += " One of `" + strings.Join(k.enum, "`, `") + "`."
	}
	for _, option := range slices.Sorted(maps.Keys(k.unsupported)) {
		out += " `" + option + "` is not supported."
	}
	if k.low != "" {
		out += fmt.Sprintf(" From %s to %s", k.low, k.high)
		if k.zeroDoc != "" {
			out += ", or 0: " + k.zeroDoc
		}
		out += "."
	}
	if k.hasFileVariant() {
		out += fmt.Sprintf(" Use `%s` to read it from a file.", k.name+fileSuffix)
	}
	return out
}

// markdownNames lists the key's environment variables if env is true, and its table properties
// otherwise.
func (k *key) markdownNames(env bool) string {
	if k.operatorOnly && !env {
		return "none"
	}
	list := []string{propertyName(k.name)}
	extra := k.properties
	if env {
		list, extra = []string{envName(k.name)}, k.standardEnv
	}
	return "`" + strings.Join(append(list, extra...), "`, `") + "`"
}
