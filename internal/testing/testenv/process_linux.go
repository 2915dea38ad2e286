package testenv

import (
	"syscall"

	"github.com/prometheus/procfs"
)

func (s processSpec) attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: s.DeathSignal, Credential: s.User}
}

// IsAlive reports whether a process exists and is not a zombie.
func IsAlive(pid int) bool {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return false
	}
	stat, err := p.Stat()
	return err == nil && stat.State != "Z" && stat.State != "X"
}

// processTree maps the PID of each process to those of its children.
func processTree() map[int][]int {
	children := map[int][]int{}
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		if stat, err := p.Stat(); err == nil { // Stat fails if the process has exited.
			children[stat.PPID] = append(children[stat.PPID], p.PID)
		}
	}
	return children
}

// processesIn returns the PIDs of the processes whose working directory is dir.
func processesIn(dir string) []int {
	var pids []int
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		if cwd, err := p.Cwd(); err == nil && cwd == dir {
			pids = append(pids, p.PID)
		}
	}
	return pids
}
