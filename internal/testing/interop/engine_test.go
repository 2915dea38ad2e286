package interop

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// engineTimeout limits each request. It is generous because a JVM is slow on a busy machine.
const engineTimeout = 5 * time.Minute

// engine is a Python process that executes source code on request. It is safe for concurrent use;
// requests are serialized.
type engine struct {
	script string
	home   string // Directory of the Python environment in the tool cache, as in scripts/setup.sh.
	env    func(testing.TB) []string
	lake   *testenv.Lake // Defaults to the shared lake.

	mu        sync.Mutex
	started   bool
	input     io.WriteCloser
	responses chan []byte
	pending   int // Number of outstanding responses, including those to requests that timed out.
	log       *lockedLog
}

// python provides PyIceberg and DuckDB. All tests share the process, because it takes seconds to
// start.
var python = &engine{script: "engines/python.py", home: "engines-python"}

// eval runs Python source in the engine. If result is not nil, it receives the value of the Python
// variable "result".
func (e *engine) eval(tb testing.TB, source string, result any) error {
	tb.Helper()
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.started {
		e.start(tb)
	}

	request, err := json.Marshal(map[string]string{"run": source})
	require.NoError(tb, err)
	_, err = e.input.Write(append(request, '\n'))
	require.NoError(tb, err, "%s: %s", e.script, e.log)

	var response struct {
		Result json.RawMessage `json:"result"`
		Error  string          `json:"error"`
	}
	require.NoError(tb, json.Unmarshal(e.receive(tb), &response))
	if response.Error != "" {
		return errors.New(response.Error)
	}
	if result == nil {
		return nil
	}
	return json.Unmarshal(response.Result, result)
}

// receive waits for the response to the latest request, discarding late responses to earlier ones.
func (e *engine) receive(tb testing.TB) (line []byte) {
	tb.Helper()
	timeout := time.After(engineTimeout)
	for e.pending++; e.pending > 0; e.pending-- {
		select {
		case response, ok := <-e.responses:
			require.True(tb, ok, "%s exited: %s", e.script, e.log)
			line = response
		case <-timeout:
			require.FailNow(tb, "no response", "%s after %s: %s", e.script, engineTimeout, e.log)
		}
	}
	return line
}

// command returns an unstarted process of the engine.
func (e *engine) command(tb testing.TB) *exec.Cmd {
	tb.Helper()
	lake := e.lake
	if lake == nil {
		lake = testenv.SharedLake(tb)
	}
	settings, err := json.Marshal(lake)
	require.NoError(tb, err)

	cmd := exec.Command(testenv.ToolPath(tb, e.home, "bin", "python"), e.script)
	cmd.Env = append(os.Environ(), "INTEROP_LAKE="+string(settings), "PYTHONDONTWRITEBYTECODE=1", "TZ=UTC")
	if e.env != nil {
		cmd.Env = append(cmd.Env, e.env(tb)...)
	}
	return cmd
}

func (e *engine) start(tb testing.TB) {
	tb.Helper()
	cmd := e.command(tb)
	e.log = &lockedLog{}
	cmd.Stderr = e.log
	output, err := cmd.StdoutPipe()
	require.NoError(tb, err)
	e.input, err = cmd.StdinPipe()
	require.NoError(tb, err)
	require.NoError(tb, cmd.Start())

	e.responses = make(chan []byte)
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		defer close(e.responses)
		lines := bufio.NewReader(output)
		for {
			line, err := lines.ReadBytes('\n')
			if err != nil {
				_ = cmd.Wait() // The log shows why the process exited.
				return
			}
			e.responses <- line
		}
	}()
	testenv.AfterAllTests(func() {
		_ = e.input.Close() // The process exits at EOF.
		<-exited
	})

	e.started = true
	e.receive(tb)
}

// lockedLog collects an engine's output for failure messages.
type lockedLog struct {
	mu sync.Mutex
	b  bytes.Buffer
}

// Write implements io.Writer.
func (l *lockedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// String returns the end of the log.
func (l *lockedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	const maxBytes = 4 << 10
	output := l.b.String()
	return output[max(0, len(output)-maxBytes):]
}

// reader reads tables with a particular engine.
type reader struct {
	name   string
	engine *engine
	// call is a Python expression that returns the rows, with %q verbs for the table and the filter.
	call string
}

var (
	duckDBReader    = reader{"DuckDB", python, "duck_rows(%q, %q)"}
	pyIcebergReader = reader{"PyIceberg", python, "pyiceberg_rows(%q, %q)"}
)

// rows returns the matching rows as sorted strings. An empty filter matches all rows.
func (r reader) rows(tb testing.TB, table, where string) ([]string, error) {
	tb.Helper()
	var rows []string
	err := r.engine.eval(tb, "result = "+fmt.Sprintf(r.call, table, where), &rows)
	if err != nil {
		return nil, fmt.Errorf("read %s where %q with %s: %w", table, where, r.name, err)
	}
	return rows, nil
}
