package main

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// statusDoc is the part of the JSON output of `claim status` that the tests check.
type statusDoc struct {
	Table, Mode, Key string
	NamesFrom        string `json:"names_from"`
	Holder           *statusClaimantDoc
	Waiters          []statusClaimantDoc
	Notes            []string
}

type statusClaimantDoc struct {
	Name, Role string
	PID        int64 `json:"server_process"`
	Seconds    float64
	AtLeast    bool `json:"at_least"`
}

func TestClaimStatus(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.create()
	doc := f.status(t)
	require.Equal(t, statusDoc{Table: f.name(), Mode: "advisory", Key: f.claimKey().String(), NamesFrom: "catalog", Waiters: []statusClaimantDoc{}}, doc)

	release := f.acquireWithSQL()
	waiter := f.start(f.execArgs(nil, "true")...)
	f.waitQueued()
	var out string
	require.Eventually(t, func() bool {
		doc = f.status(t, "--no-catalog")
		return doc.Holder.Seconds > 0 && len(doc.Waiters) == 1 && doc.Waiters[0].Seconds > 0
	}, 10*time.Second, 50*time.Millisecond)
	require.Equal(t, "command line", doc.NamesFrom)
	require.Equal(t, "psql", doc.Holder.Name)
	require.True(t, doc.Holder.AtLeast)
	require.Contains(t, doc.Waiters[0].Name, fmt.Sprintf("compactor@%s %d ", mustHostname(t), waiter.cmd.Process.Pid))

	out = f.compactor("claim", "status", "--config", f.config, f.name()).stdout
	require.Regexp(t, `(?m)^  holder +psql \(role \S+, server process \d+\), for at least `, out)
	require.Regexp(t, `(?m)^  waiting +compactor@\S+ `, out)

	release()
	require.Equal(t, 0, waiter.wait(30*time.Second), waiter.stderr)
	out = f.compactor("claim", "status", "--config", f.config, f.name()).stdout
	require.Regexp(t, `(?m)^  holder +nobody$`, out)

	require.Equal(t, 1, f.compactor("claim", "status", "--config", f.config, f.name()+"_none").code)
	require.Equal(t, 2, f.compactor("claim", "status", "--config", f.config).code)
	require.Equal(t, 2, f.compactor("claim", "stat", f.name()).code)
	require.Equal(t, 2, f.compactor("claim").code)
}

func mustHostname(t *testing.T) string {
	t.Helper()
	name, err := os.Hostname()
	require.NoError(t, err)
	return name
}
