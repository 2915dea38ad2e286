package main

import (
	"cmp"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/runner"
	"compactor/internal/store"
)

// parseBudget parses the limits on memory, concurrency, requests, bandwidth, deletes and duration.
func parseBudget(c *cli.Context, env environment) (b runner.Budget, err error) {
	for _, name := range []string{"parallel", "max-concurrent-file-group-rewrites", "rate-limit", "max-deletes"} {
		if flagContext(c, name) != nil && intFlag(c, name) < 1 {
			return b, outcome.Usagef("--%s %d: use 1 or more", name, intFlag(c, name))
		}
	}

	dir, dirErr := tempDir(c, env)
	memory, hasMemory, memoryErr := parseFlag(c, "memory", config.ParseSize)
	bandwidth, hasBandwidth, bandwidthErr := parseFlag(c, "bandwidth", config.ParseSize)
	maxDuration, hasDuration, durationErr := parseFlag(c, "max-duration", config.ParseDuration)
	switch err := cmp.Or(dirErr, memoryErr, bandwidthErr, durationErr); {
	case err != nil:
		return b, err
	case hasMemory && memory < runner.MinMemory:
		return b, outcome.Usagef("--memory %q: at least 256MiB is required", memory)
	case hasBandwidth && bandwidth < store.MinBytesPerSecond:
		return b, outcome.Usagef("--bandwidth %q: use 1MiB or more", bandwidth)
	case hasDuration && maxDuration <= 0:
		return b, outcome.Usagef("--max-duration %q: use a positive duration", maxDuration)
	}

	return runner.Budget{
		Memory:            int64(memory),
		ParallelTables:    intFlag(c, "parallel"),
		ParallelGroups:    intFlag(c, "max-concurrent-file-group-rewrites"),
		Now:               env.now,
		TempDir:           dir,
		MaxDeletes:        intFlag(c, "max-deletes"),
		RequestsPerSecond: intFlag(c, "rate-limit"),
		BytesPerSecond:    int64(bandwidth),
		MaxDuration:       time.Duration(maxDuration),
	}, nil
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
