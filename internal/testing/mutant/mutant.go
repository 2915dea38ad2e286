// Package mutant switches single conditions of a test binary on or off. It is the run-time part of "make mutants".
//
// Compiling takes far longer than most tests, so one binary contains every mutant. The mutation test in package guards
// compiles a copy of the source in which each condition is wrapped in a call of Condition. The source tree itself never
// imports this package.
//
// The file name under which the binary is started selects what Condition does. Unlike an environment variable, the
// name also reaches the processes that a test starts from the same binary.
package mutant

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
)

// ID identifies a mutant: the version of the code in which one condition always has the same value.
type ID struct {
	Condition int
	Value     bool
}

const (
	// Program is the format of the file name that activates a mutant. Its arguments are the fields of an ID.
	Program = "mutant-%d-%t.test"
	// Recorder is the file name under which the binary behaves normally, but records which mutants would have
	// changed the value of a condition. It appends them to the file Reached in its own directory, one Program per line.
	Recorder = "recorder.test"
	// Reached is the name of the file that a Recorder writes.
	Reached = "reached.txt"
)

var (
	active, isMutated = parse(filepath.Base(os.Args[0]))
	isRecording       = filepath.Base(os.Args[0]) == Recorder

	// A sync.Map would allocate in every call, which fails the tests that count allocations.
	mu       sync.Mutex
	recorded = map[ID]bool{}
)

func parse(program string) (ID, bool) {
	var id ID
	_, err := fmt.Sscanf(program, Program, &id.Condition, &id.Value)
	return id, err == nil
}

// String returns the file name that activates the mutant.
func (id ID) String() string { return fmt.Sprintf(Program, id.Condition, id.Value) }

// Condition returns value, unless the active mutant fixes the value of the condition with this number.
func Condition(number int, value bool) bool {
	if isMutated && active.Condition == number {
		return active.Value
	}
	if isRecording {
		record(ID{number, !value})
	}
	return value
}

// record writes at once, because a test may kill the process.
func record(id ID) {
	mu.Lock()
	defer mu.Unlock()
	if recorded[id] {
		return
	}
	recorded[id] = true

	file, err := os.OpenFile(filepath.Join(filepath.Dir(os.Args[0]), Reached), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return // Some tests exhaust the file descriptors. A missing line can only make a mutant survive.
	}
	_, _ = fmt.Fprintln(file, id)
	_ = file.Close()
}
