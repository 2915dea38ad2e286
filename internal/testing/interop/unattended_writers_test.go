//go:build interop

package interop

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

const (
	byPyIceberg = "PyIceberg"
	byDuckDB    = "DuckDB"
)

// modelTable is what a table must contain after the writes that succeeded.
type modelTable struct {
	name   string
	writer string
	rows   map[int]int // Values by ID.
	lastID int

	lastCurrent     map[int64]int // The last day on which each snapshot was the current one.
	verified        int64         // The snapshot whose rows were compared last.
	hasFailedCommit bool          // Maintenance waits for the operator.
}

// tableView is a table as PyIceberg sees it. Files are object keys.
type tableView struct {
	day int // When the view was taken.

	UUID      string
	Prefix    string
	Head      int64
	Snapshots []int64
	Files     []string          // All referenced files.
	LiveFiles []string          // Those that the current snapshot needs.
	LiveFile  map[string]string // A file of each kind that the current snapshot needs.
}

func pythonOn(lake *testenv.Lake) *engine {
	return &engine{script: python.script, home: python.home, lake: lake}
}

// source returns the Python source that calls a method of engines/unattended.py.
func (s *simulation) source(method string, args ...any) string {
	encoded, err := json.Marshal(args)
	require.NoError(s.t, err)
	return fmt.Sprintf("result = unattended.%s(*%s)", method, encoded)
}

// call calls a method of engines/unattended.py. Methods without a result change the lake, and are logged.
func (s *simulation) call(result any, method string, args ...any) {
	if result == nil {
		s.t.Log(method, args)
	}
	require.NoError(s.t, s.engines.eval(s.t, s.source(method, args...), result), "%s %v", method, args)
}

func (s *simulation) view(table *modelTable) tableView {
	view := tableView{day: s.day}
	s.call(&view, "view", table.name)
	return view
}

// create creates a table with a few rows.
func (s *simulation) create(writer, name string) *modelTable {
	s.call(nil, "create", writer, name)
	table := &modelTable{name: name, writer: writer, rows: map[int]int{}, lastCurrent: map[int64]int{}}
	s.tables = append(s.tables, table)
	s.write(table, "append")
	return table
}

func (s *simulation) rename(table *modelTable, name string) {
	s.call(nil, "rename", table.writer, table.name, name)
	table.name = name
}

func (s *simulation) drop(table *modelTable) {
	s.call(nil, "drop", table.writer, table.name)
	s.tables = slices.DeleteFunc(s.tables, func(other *modelTable) bool { return other == table })
}

// write commits an append, an overwrite or an upsert.
func (s *simulation) write(table *modelTable, operation string) {
	rows := s.newRows(table, operation)
	s.call(nil, "write", table.writer, table.name, operation, rows)
	if operation == "overwrite" {
		clear(table.rows)
	}
	maps.Copy(table.rows, rows)
	table.verified = 0
}

func (s *simulation) newRows(table *modelTable, operation string) map[int]int {
	rows := map[int]int{}
	for range 3 {
		table.lastID++
		rows[table.lastID] = s.random.IntN(1000)
	}
	if operation == "upsert" {
		id := pick(s.random, slices.Sorted(maps.Keys(table.rows)))
		rows[id] = table.rows[id] + 1
	}
	return rows
}

// dieBeforeCommit starts a write in a new process, and kills the process when it tries to commit.
func (s *simulation) dieBeforeCommit(table *modelTable, operation string) {
	s.t.Logf("%s dies during an %s of %s", table.writer, operation, table.name)
	catalog := testenv.NewProxy(s.t, s.lake.CatalogURI)
	lake := *s.lake
	lake.CatalogURI = catalog.URL

	var log bytes.Buffer
	cmd := pythonOn(&lake).command(s.t)
	cmd.Stderr = &log
	input, err := cmd.StdinPipe()
	require.NoError(s.t, err)
	require.NoError(s.t, cmd.Start())
	catalog.Handle(testenv.Rule{
		Match:  isWriteRequest,
		Before: func(*http.Request) { _ = cmd.Process.Kill() }, // Wait confirms it.
		Action: testenv.DropWithoutForward(),
	})

	write := s.source("write", table.writer, table.name, operation, s.newRows(table, operation))
	s.keepWhileRecent(func() {
		require.NoError(s.t, json.NewEncoder(input).Encode(map[string]string{"run": write}))
		require.NoError(s.t, input.Close())
		require.EqualError(s.t, cmd.Wait(), "signal: killed", "%s", &log)
	})
}

// isWriteRequest reports whether a request changes the catalog or the object store.
func isWriteRequest(r *http.Request) bool {
	return r.Method != http.MethodGet && r.Method != http.MethodHead && !strings.HasSuffix(r.URL.Path, "/oauth/tokens")
}
