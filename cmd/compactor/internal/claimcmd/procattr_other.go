//go:build !linux

package claimcmd

import "syscall"

// childProcAttr returns the attributes of a child process. Only Linux can kill the child when this
// process dies.
func childProcAttr(ownGroup bool) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: ownGroup}
}
