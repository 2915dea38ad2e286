//go:build interop && engines

package interop

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

func TestFlink_RepeatedCommitIsRepaired(t *testing.T) {
	for name, definition := range map[string]string{
		"appends": flinkAppendTable,
		"upserts": "(id BIGINT, seq BIGINT, PRIMARY KEY (id) NOT ENFORCED) WITH ('write.upsert.enabled'='true')",
	} {
		t.Run(name, func(t *testing.T) {
			s := newStreamScenario(t, "flink", name)
			s.upsert = definition != flinkAppendTable
			s.job = newFlinkJob(t, s, false, definition)
			h := s.harness
			s.job.start(t)
			s.write(t)
			h.dropAtEnd(name)
			s.write(t)
			s.killDuringCommit(t, true)

			// Without its last snapshot, the job cannot tell that the commit succeeded.
			h.mustRun(name, "compact", "--rewrite-all")
			h.mustRun(name, "expire", "--older-than", "0s", "--stream-max-age", "0s")
			compacted := h.load(name).CurrentSnapshot().SnapshotID
			s.job.start(t)
			require.NoError(t, testenv.WaitUntil(streamLimit, "the repeated commit", func() error {
				if h.load(name).CurrentSnapshot().SnapshotID == compacted {
					return errors.New("the table is unchanged")
				}
				return nil
			}))
			s.send(t) // The job keeps writing during the repair.

			h.repairAsRecommended(name)
			s.awaitCommit(t)
			s.write(t)
			require.ElementsMatch(t, s.expected(nil), s.job.query(t, "id IS NOT NULL"))
		})
	}
}
