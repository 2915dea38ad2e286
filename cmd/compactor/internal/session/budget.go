package session

import (
	"cmp"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/runner"
	"compactor/internal/store"
)

// parseBudget parses the limits on memory, concurrency, requests, bandwidth, deletes and duration.
func parseBudget(c *cli.Context, env cmdline.Env) (b runner.Budget, err error) {
	for _, name := range []string{"parallel", "max-concurrent-file-group-rewrites", "rate-limit", "max-deletes"} {
		if cmdline.FlagContext(c, name) != nil && cmdline.Int(c, name) < 1 {
			return b, outcome.Usagef("--%s %d: use 1 or more", name, cmdline.Int(c, name))
		}
	}

	rawSize, _ := env.Getenv("COMPACTOR_TEMP_SIZE")
	tempSize, err := config.ParseSize(cmp.Or(rawSize, "0"))
	if err != nil {
		return b, outcome.Usagef("COMPACTOR_TEMP_SIZE: %w", err)
	}

	dir, dirErr := tempDir(c, env)
	memory, hasMemory, memoryErr := cmdline.Parse(c, "memory", config.ParseSize)
	bandwidth, hasBandwidth, bandwidthErr := cmdline.Parse(c, "bandwidth", config.ParseSize)
	maxDuration, hasDuration, durationErr := cmdline.Parse(c, "max-duration", config.ParseDuration)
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
		ParallelTables:    cmdline.Int(c, "parallel"),
		ParallelGroups:    cmdline.Int(c, "max-concurrent-file-group-rewrites"),
		Now:               env.Now,
		TempDir:           dir,
		TempSize:          int64(tempSize),
		MaxDeletes:        cmdline.Int(c, "max-deletes"),
		RequestsPerSecond: cmdline.Int(c, "rate-limit"),
		BytesPerSecond:    int64(bandwidth),
		MaxDuration:       time.Duration(maxDuration),
	}, nil
}

// tempDir returns --temp-dir, which must exist, or else TMPDIR. "" means the system default.
func tempDir(c *cli.Context, env cmdline.Env) (string, error) {
	dir, isSet := cmdline.String(c, "temp-dir")
	if !isSet {
		dir, _ = env.Getenv("TMPDIR")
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
