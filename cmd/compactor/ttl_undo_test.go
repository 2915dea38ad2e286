package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

func TestTTL_UndoIsNamedUntilItHasRun(t *testing.T) {
	t.Parallel()
	f := newThirtyDayTable(t)
	rows := tabletest.Rows(t, f.load())
	command := `compactor ttl --undo .*` + f.name()
	require.NotRegexp(t, command, f.textOf("restore"))
	f.textOf("ttl")
	require.Regexp(t, command, f.textOf("history"))
	require.Regexp(t, command, f.textOf("restore"))

	require.Equal(t, 3, f.compactor("ttl", "--undo", "--config", f.config, f.name()).code)
	require.Equal(t, 2, f.compactor("ttl", "--since", "2026-01-01", "--config", f.config, f.name()).code)
	require.Equal(t, 2, f.compactor("ttl", "--undo", "--since", "yesterday", "--config", f.config, f.name()).code)

	f.writeConfig(string(f.mode), "")
	tabletest.Append(t, f.load(), fmt.Sprintf(`[{"day": %q}]`, time.Now().UTC().AddDate(0, 0, -35).Format(time.DateOnly)))
	require.Equal(t, 3, f.compactor("ttl", "--undo", "--config", f.config, f.name()).code)
	require.Contains(t, f.textOf("ttl", "--undo", "--allow-later-changes", "--dry-run"), "would restore up to 2 rows in 2 partitions")

	done := f.textOf("ttl", "--undo", "--since", "2026-01-01T08:00:00.5Z", "--allow-later-changes")
	require.Regexp(t, `(?s)undo +restored 2 rows in 2 partitions.*check them for duplicates.*repeat every erasure`, done)
	require.ElementsMatch(t, append(rows, rows[1]), tabletest.Rows(t, f.load()))

	require.Contains(t, f.textOf("ttl", "--undo"), "already undone")
	require.NotRegexp(t, command, f.textOf("history"))
	require.NotRegexp(t, command, f.textOf("restore"))
}
