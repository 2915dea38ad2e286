package claimcmd

import "syscall"

// childProcAttr returns attributes that kill a child process when this process dies. The child would
// otherwise keep running without the claim.
func childProcAttr(ownGroup bool) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: ownGroup, Pdeathsig: syscall.SIGKILL}
}
