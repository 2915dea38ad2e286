package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/doctor"
	"compactor/internal/inspect"
	"compactor/internal/outcome"
	"compactor/internal/report"
	"compactor/internal/result"
)

const (
	reportSchemaPath = "../../docs/reference/report.schema.json"
	inspectSchema    = "../../docs/reference/inspect.schema.json"
	historySchema    = "../../docs/reference/history.schema.json"
	historiesSchema  = "../../docs/reference/histories.schema.json"
	checkSchema      = "../../docs/reference/check.schema.json"
	doctorSchema     = "../../docs/reference/doctor.schema.json"
)

// The JSON schemas in docs/reference match the Go types.
func TestDocs_JSONSchemas(t *testing.T) {
	for path, write := range map[string]func(io.Writer) error{
		reportSchemaPath: func(w io.Writer) error {
			return writeSchemaOf(w, "compactor run report", result.Run{})
		},
		inspectSchema: func(w io.Writer) error {
			return writeSchemaOf(w, "compactor inspect report", inspect.Report{})
		},
		historySchema: func(w io.Writer) error {
			return writeSchemaOf(w, "compactor history report", inspect.History{})
		},
		historiesSchema: func(w io.Writer) error {
			return writeSchemaOf(w, "compactor history report for several tables", inspect.Histories{})
		},
		checkSchema: func(w io.Writer) error {
			return writeSchemaOf(w, "compactor check report", report.Checks{})
		},
		doctorSchema: func(w io.Writer) error {
			return writeSchemaOf(w, "compactor doctor report", doctor.Report{})
		},
	} {
		var b bytes.Buffer
		require.NoError(t, write(&b))
		requireGenerated(t, path, b.String())
	}
}

func compileSchema(path string) (*jsonschema.Schema, error) {
	c := jsonschema.NewCompiler()
	c.AssertFormat()
	return c.Compile(path)
}

// reportSchema compiles the documented report schema once.
var reportSchema = sync.OnceValues(func() (*jsonschema.Schema, error) { return compileSchema(reportSchemaPath) })

func requireValidReport(t *testing.T, content string) {
	t.Helper()
	schema, err := reportSchema()
	require.NoError(t, err)
	requireMatchesSchema(t, schema, content)
}

// requireMatchesSchemaFile validates a JSON document against the schema at path.
func requireMatchesSchemaFile(t *testing.T, path, content string) {
	t.Helper()
	schema, err := compileSchema(path)
	require.NoError(t, err)
	requireMatchesSchema(t, schema, content)
}

func requireMatchesSchema(t *testing.T, schema *jsonschema.Schema, content string) {
	t.Helper()
	doc, err := jsonschema.UnmarshalJSON(strings.NewReader(content))
	require.NoError(t, err)
	require.NoError(t, schema.Validate(doc), "%s", content)
}

// The schema must reject invalid reports, or validating against it would be meaningless.
func TestReportSchema_RejectsInvalidReports(t *testing.T) {
	t.Parallel()
	schema, err := reportSchema()
	require.NoError(t, err)
	const valid = `{"program":"compactor","version":"v","run_id":"r","started_at":"2026-01-02T03:04:05Z","finished_at":"2026-01-02T03:04:05Z","exit_code":0,
		"totals":{"tables":0,"commits":0,"files_read":0,"bytes_read":0,"files_written":0,"bytes_written":0,"snapshots_expired":0,
			"files_deleted":0,"bytes_freed":0,"files_trashed":0,"bytes_trashed":0,"files_restored":0,"reclaimable_bytes":0,
			"dropped":{"partitions":0,"files":0,"rows":0,"bytes":0}},
		"cost":{"store_requests":0,"bytes_downloaded":0,"bytes_uploaded":0,"cpu_seconds":0,"peak_memory_bytes":0},
		"work_left":{"groups":0,"files":0,"bytes":0,"tables_not_reached":0},
		"tables":[{"table":"a.b","status":"done","exit_code":0,"steps":[]}]}`
	requireValidReport(t, valid)

	for from, to := range map[string]string{
		`"status":"done"`: `"status":"well"`, `"exit_code":0`: `"exit_code":"0"`, `"steps":[]`: `"steps":[{}]`, `"version":"v",`: ``,
		`"run_id":"r"`: `"run_id":"r","surprise":1`, `2026-01-02T03:04:05Z`: `yesterday`, `"table":"a.b"`: `"table":null`,
	} {
		doc, err := jsonschema.UnmarshalJSON(strings.NewReader(strings.Replace(valid, from, to, 1)))
		require.NoError(t, err)
		require.Error(t, schema.Validate(doc), "%s -> %s", from, to)
	}
}

// The JSON output of inspect matches its schema for tables with and without snapshots, with an
// orphan estimate, with failed tables, and when the HTML page cannot be written.
func TestInspect_JSONMatchesSchema(t *testing.T) {
	t.Parallel()
	config, _ := sampleTable(t, "watched.empty")
	f := &fixture{t: t, env: map[string]string{}}
	for args, code := range map[string]int{
		"watched.events":                        0,
		"watched.empty":                         0,
		"--all --estimate-orphans":              0,
		"watched.* watched.missing":             1,
		"--html /proc/page.html watched.events": 1,
		"--all --exclude watched.events":        0,
		"--branch main watched.events":          0,
		"--estimate-orphans watched.empty":      0,
		"--where id>1 *.events":                 0,
	} {
		r := f.compactor(append([]string{"inspect", "--config", config, "-o", "json"}, strings.Fields(args)...)...)
		require.Equal(t, code, r.code, "%s: %s", args, r.stderr)
		requireMatchesSchemaFile(t, inspectSchema, r.stdout)
		require.Contains(t, r.stdout, fmt.Sprintf("\"exit_code\": %d,", code))
	}

	schema, err := compileSchema(inspectSchema)
	require.NoError(t, err)
	doc, err := jsonschema.UnmarshalJSON(strings.NewReader(`{"program":"compactor","version":"v","at":"2026-01-02T03:04:05Z","exit_code":0,"tables":[{}]}`))
	require.NoError(t, err)
	require.Error(t, schema.Validate(doc), "an empty table object is invalid")

	r := f.compactor("inspect", "--config", config, "-o", "json", "--html", "", "watched.events")
	require.Equal(t, 2, r.code)
	requireValidReport(t, r.stdout)
}

// writeSchemaOf writes a JSON Schema (2020-12) derived from the Go type of document. The schema
// lists every field, whether it is optional or nullable, and the status values. Later versions may
// add fields but do not remove them. Structs, slices, maps, strings, numbers and times are
// supported.
func writeSchemaOf(w io.Writer, title string, document any) error {
	root := schemaOf(reflect.TypeOf(document))
	root["$schema"] = "https://json-schema.org/draft/2020-12/schema"
	root["title"] = title

	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	if err := enc.Encode(root); err != nil {
		return fmt.Errorf("write schema of %T: %w", document, err)
	}
	return nil
}

// schemaOf returns the schema of t as encoding/json encodes it.
func schemaOf(t reflect.Type) map[string]any {
	switch t {
	case reflect.TypeFor[time.Time]():
		return map[string]any{"type": "string", "format": "date-time"}
	case reflect.TypeFor[result.Seconds]():
		return map[string]any{"type": "number", "minimum": 0}
	case reflect.TypeFor[outcome.Status]():
		return map[string]any{"enum": outcome.Statuses()}
	}

	switch t.Kind() {
	case reflect.Struct:
		return schemaOfStruct(t)
	case reflect.Pointer:
		return map[string]any{"anyOf": []any{schemaOf(t.Elem()), map[string]any{"type": "null"}}}
	case reflect.Slice:
		return map[string]any{"type": []string{"array", "null"}, "items": schemaOf(t.Elem())}
	case reflect.Map:
		return map[string]any{"type": "object", "additionalProperties": schemaOf(t.Elem())}
	case reflect.String:
		return map[string]any{"type": "string"}
	case reflect.Bool:
		return map[string]any{"type": "boolean"}
	case reflect.Float32, reflect.Float64:
		return map[string]any{"type": "number"}
	default:
		return map[string]any{"type": "integer"}
	}
}

// schemaOfStruct returns the schema of a struct, based on its JSON tags. An optional field is
// never null.
func schemaOfStruct(t reflect.Type) map[string]any {
	properties, required := map[string]any{}, []string{}
	for _, f := range reflect.VisibleFields(t) {
		if f.Anonymous || !f.IsExported() || f.Tag.Get("json") == "-" {
			continue
		}

		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		property := schemaOf(f.Type)
		if strings.Contains(options, "omitempty") || strings.Contains(options, "omitzero") {
			property = nonNullSchemaOf(f.Type)
		} else {
			required = append(required, name)
		}
		properties[name] = property
	}
	return map[string]any{"type": "object", "properties": properties, "required": required, "additionalProperties": false}
}

func nonNullSchemaOf(t reflect.Type) map[string]any {
	switch t.Kind() {
	case reflect.Pointer:
		return schemaOf(t.Elem())
	case reflect.Slice:
		return map[string]any{"type": "array", "items": schemaOf(t.Elem()), "minItems": 1}
	default:
		return schemaOf(t)
	}
}
