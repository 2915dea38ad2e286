package check

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// coverage records what a check leaves out, and decides when it must stop early. It is safe for concurrent use.
type coverage struct {
	maxFindings             int64
	findings, storeFailures atomic.Int64

	mu      sync.Mutex
	skipped map[string]bool
}

// skip records something that the check leaves out by design.
func (c *coverage) skip(what string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.skipped[what] = true
}

// skipUnselected records what the options leave out.
func (c *coverage) skipUnselected(otherSnapshots int, readData float64) {
	if otherSnapshots > 0 {
		c.skip("older snapshots (use --all-snapshots)")
	}
	if readData == 0 {
		c.skip("the contents of data, delete and statistics files (use --read-data)")
	} else if readData < 1 {
		c.skip("the contents of files outside the random subset")
	}
}

// omissions returns everything that was passed to skip, sorted.
func (c *coverage) omissions() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.skipped))
}

// count counts findings toward the limit, and returns them.
func (c *coverage) count(findings ...Finding) []Finding {
	c.findings.Add(int64(len(findings)))
	return findings
}

// stopReason returns the reason why no further files should be examined, or nil.
func (c *coverage) stopReason() error {
	switch {
	case c.storeFailures.Load() >= maxStoreFailures:
		return errors.New("stopped early because the object store keeps failing")
	case c.findings.Load() >= c.maxFindings:
		return fmt.Errorf("stopped early because there are too many findings; fix them or %w", errMemory)
	default:
		return nil
	}
}
