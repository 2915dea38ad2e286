package runner

import (
	"runtime"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"compactor/internal/result"
)

// costSoFar returns what the process has used since it started. The traffic is that of the runner's catalog, if it has one.
func (r *Runner) costSoFar() result.Cost {
	var usage unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &usage) // It fails only for invalid arguments.
	cost := result.Cost{CPU: result.Seconds(time.Duration(usage.Utime.Nano() + usage.Stime.Nano())), PeakMemory: peakMemory(usage)}
	if r.Catalog != nil {
		traffic := r.Catalog.Store().Traffic()
		cost.Requests = traffic.Requests
		cost.Downloaded = traffic.Downloaded
		cost.Uploaded = traffic.Uploaded
	}
	return cost
}

// peakMemory returns the largest resident size of the process in bytes, or 0 if that is unknown. On Linux, the value in
// usage can be that of the parent process, such as a large scheduler.
func peakMemory(usage unix.Rusage) int64 {
	if runtime.GOOS == "darwin" {
		return usage.Maxrss
	}
	self, err := procfs.Self()
	if err != nil {
		return 0
	}
	status, _ := self.NewStatus() // After an error, it is zero.
	return int64(status.VmHWM)
}
