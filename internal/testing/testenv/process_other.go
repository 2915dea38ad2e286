//go:build !linux

package testenv

import (
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// attributes keeps the child in this process group. Only Linux has a death signal, and this way
// Ctrl-C still stops the servers.
func (s processSpec) attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Credential: s.User}
}

// IsAlive reports whether a process exists and is not a zombie.
func IsAlive(pid int) bool {
	state, err := exec.Command("ps", "-o", "state=", "-p", strconv.Itoa(pid)).Output()
	return err == nil && !strings.Contains(string(state), "Z")
}

// processTree maps the PID of each process to those of its children.
func processTree() map[int][]int {
	children := map[int][]int{}
	for pair := range slices.Chunk(outputPIDs("ps", "-A", "-o", "ppid=", "-o", "pid="), 2) {
		children[pair[0]] = append(children[pair[0]], pair[1:]...)
	}
	return children
}

// processesIn returns the PIDs of the processes whose working directory is dir.
func processesIn(dir string) []int { return outputPIDs("lsof", "-t", "-a", "-d", "cwd", dir) }

// outputPIDs runs a command and returns the PIDs that it prints.
func outputPIDs(name string, args ...string) []int {
	output, _ := exec.Command(name, args...).Output() // lsof fails if nothing matches.
	var pids []int
	for field := range strings.FieldsSeq(string(output)) {
		if pid, err := strconv.Atoi(field); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}
