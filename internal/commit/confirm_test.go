package commit_test

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// rateLimited returns a fixture whose store serves 10 requests per second, and whose claim is always contended. It needs
// the fake clock.
func rateLimited(t *testing.T) *steptest.Fixture {
	t.Helper()
	var next time.Time
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op != storetest.Stat && c.Op != storetest.Create {
			return storetest.Fault{}
		}
		next = time.Now().Add(max(0, time.Until(next)) + time.Second/10)
		return storetest.Fault{Delay: time.Until(next)}
	}).Wrap})
	f.Commit.MaxHold = 2 * time.Second
	f.Claim.SetContended(true)
	return f
}

// Checking the 60 files of each commit takes three times as long as a writer may wait.
func TestConfirm_HoldDoesNotGrowWithTheFiles(t *testing.T) {
	testenv.Integration(t)
	for name, prepare := range map[string]func(*steptest.Fixture) maintenance.Step{
		"repair": func(f *steptest.Fixture) maintenance.Step {
			for _, path := range tabletest.Files(f.T, f.CreateWithFiles(62))[2:] {
				require.NoError(f.T, os.Remove(strings.TrimPrefix(path, "file://")))
			}
			drop := steptest.DropMissing
			drop.MaxMissingRatio = 1
			return drop
		},
		"claim scope commit": func(f *steptest.Fixture) maintenance.Step {
			f.CreateWithFiles(60)
			return steptest.OneGroupPerFile(maintenance.CompactOptions{ClaimScope: "commit", RewriteAll: true})
		},
	} {
		for writer, commits := range map[string]bool{"idle writer": false, "busy writer": true} {
			t.Run(name+", "+writer, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := rateLimited(t)
					step := prepare(f)
					f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
						if commits {
							tabletest.Append(t, f.Load(), tabletest.SequentialRows(1000+f.Claim.Acquired(), 1))
						}
					}}

					rep, err := f.Apply(step)
					require.NoError(t, err)
					require.Len(t, rep.Rounds, 1)
					require.True(t, rep.Rounds[0].Committed)
					require.Equal(t, f.Commit.MaxHold, time.Duration(rep.Rounds[0].LongestHold), "by the fake clock")
				})
			})
		}
	}
}

func TestConfirm_SampleNoticesOrphanRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := rateLimited(t)
		rows, before := tabletest.Rows(t, f.CreateWithFiles(30)), f.AllFiles()
		f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
			if f.Claim.Acquired() == 1 {
				deleteNewDataFiles(f, before)
			}
		}}

		rep, err := f.Apply(steptest.OneGroupPerFile(maintenance.CompactOptions{ClaimScope: "commit", RewriteAll: true}))
		require.NoError(t, err)
		require.False(t, rep.Rounds[0].Committed)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	})
}
