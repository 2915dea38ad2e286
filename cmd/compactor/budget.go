package main

import (
	"os"
	"path"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/runner"
	"compactor/internal/store"
	"compactor/pkg/maintenance"
)

// The memory budget when --memory is not given.
const (
	maxDefaultMemory      = 4 << 30
	minMemory             = 256 << 20
	memoryHeadroomDivisor = 4 // the default is all but 1/4 of the available memory
)

// readBudgets parses the limits on memory, concurrency, requests, bandwidth, deletes and duration.
func (s *session) readBudgets(c *cli.Context, env environment) (err error) {
	for _, name := range []string{"parallel", "max-concurrent-file-group-rewrites", "rate-limit", "max-deletes"} {
		if flagContext(c, name) != nil && intFlag(c, name) < 1 {
			return outcome.Usagef("--%s %d: use 1 or more", name, intFlag(c, name))
		}
	}

	if n := intFlag(c, "max-deletes"); n > 0 {
		s.deleteBudget = maintenance.NewDeleteBudget(n)
	}
	s.budget.ParallelTables, s.budget.ParallelGroups, s.rateLimit = max(1, intFlag(c, "parallel")), intFlag(c, "max-concurrent-file-group-rewrites"), intFlag(c, "rate-limit")
	if s.budget.ParallelGroups == 0 {
		s.budget.ParallelGroups = runtime.GOMAXPROCS(0)
	}

	if s.tempDir, err = tempDir(c, env); err != nil {
		return err
	}
	if s.budget.Memory, err = memoryBudget(c); err != nil {
		return err
	}
	s.maxRequests = runner.RequestLimit(s.budget.Memory)
	if _, set := env.getenv("GOMEMLIMIT"); !set {
		debug.SetMemoryLimit(s.budget.Memory - runner.BaseMemory) // A soft limit for the garbage collector.
	}

	bandwidth, set, err := parseFlag(c, "bandwidth", config.ParseSize)
	if err != nil {
		return err
	}
	if s.bandwidth = int64(bandwidth); set && s.bandwidth < store.MinBytesPerSecond {
		return outcome.Usagef("--bandwidth %q: use 1MiB or more", bandwidth)

	}
	maxDuration, set, err := parseFlag(c, "max-duration", config.ParseDuration)
	if err != nil || !set {
		return err
	}
	if maxDuration <= 0 {
		return outcome.Usagef("--max-duration %q: use a positive duration", maxDuration)
	}
	s.budget.MaxDuration = time.Duration(maxDuration)
	s.budget.Deadline = s.now().Add(s.budget.MaxDuration)
	return nil
}

// memoryBudget returns the value of --memory. The default is three quarters of the available
// memory, up to 4 GiB.
func memoryBudget(c *cli.Context) (int64, error) {
	n, set, err := parseFlag(c, "memory", config.ParseSize)
	if err == nil && set && n < minMemory {
		err = outcome.Usagef("--memory %q: at least 256MiB is required", n)
	}
	if err != nil || set {
		return int64(n), err
	}

	limit := availableMemory(os.ReadFile)
	if limit <= 0 {
		return maxDefaultMemory / memoryHeadroomDivisor, nil
	}
	return max(minMemory, min(maxDefaultMemory, limit/memoryHeadroomDivisor*(memoryHeadroomDivisor-1))), nil
}

// availableMemory returns the minimum of the machine's memory and the limits of the process's
// cgroup and its ancestors (v1 or v2). It returns 0 if none of them can be read.
func availableMemory(readFile func(string) ([]byte, error)) int64 {
	var limits []int64
	for _, path := range cgroupLimitFiles(readFile) {
		if raw, err := readFile(path); err == nil {
			n, _ := strconv.ParseInt(strings.TrimSpace(string(raw)), 10, 64) // "max" (unlimited) yields 0.
			limits = append(limits, n)
		}
	}

	if raw, err := readFile("/proc/meminfo"); err == nil {
		if total := regexp.MustCompile(`(?m)^MemTotal:\s+(\d+) kB$`).FindSubmatch(raw); total != nil {
			kib, _ := strconv.ParseInt(string(total[1]), 10, 64)
			limits = append(limits, kib<<10)
		}
	}

	limits = slices.DeleteFunc(limits, func(n int64) bool { return n <= 0 })
	if len(limits) == 0 {
		return 0
	}
	return slices.Min(limits)
}

// cgroupLimitFiles returns the files that may hold a memory limit. A container sees its own cgroup
// as the root of the hierarchy, whereas a systemd service sees the whole hierarchy.
func cgroupLimitFiles(readFile func(string) ([]byte, error)) []string {
	const v2, v1 = "/sys/fs/cgroup", "/sys/fs/cgroup/memory"
	files := []string{path.Join(v2, "memory.max"), path.Join(v1, "memory.limit_in_bytes")}
	raw, err := readFile("/proc/self/cgroup")
	if err != nil {
		return files
	}

	for line := range strings.Lines(string(raw)) {
		id, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		tree, file := v1, "memory.limit_in_bytes"
		switch {
		case id == "0" && controllers == "":
			tree, file = v2, "memory.max"
		case !slices.Contains(strings.Split(controllers, ","), "memory"):
			continue
		}
		for group = path.Join("/", group); group != "/"; group = path.Dir(group) {
			files = append(files, path.Join(tree, group, file))
		}
	}
	return files
}

// tempDir returns --temp-dir, which must exist, or else TMPDIR. "" means the system default.
func tempDir(c *cli.Context, env environment) (string, error) {
	dir, isSet := stringFlag(c, "temp-dir")
	if !isSet {
		dir, _ = env.getenv("TMPDIR")
		return dir, nil
	}

	info, err := os.Stat(dir)
	switch {
	case err != nil:
		return "", outcome.Usagef("--temp-dir %q: %w", dir, err)
	case !info.IsDir():
		return "", outcome.Usagef("--temp-dir %q: not a directory", dir)
	}
	return dir, nil
}
