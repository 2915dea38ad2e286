//go:build interop && !long

package interop

import "time"

// randomTables is the number of random tables to test.
const randomTables = 10

// writeDuration is how long each writer runs concurrently with compaction.
const writeDuration = 20 * time.Second
