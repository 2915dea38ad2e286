package testenv

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/prometheus/procfs"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestServers_ListenOnLoopbackOnly(t *testing.T) {
	Integration(t)
	for name, start := range map[string]func(testing.TB){
		"PostgreSQL":  func(tb testing.TB) { NewPostgres(tb, PostgresOptions{}) },
		"lake":        func(tb testing.TB) { NewLake(tb) },
		"PgBouncer":   func(tb testing.TB) { PgBouncer(tb, Postgres(tb), "session") },
		"Azurite":     func(tb testing.TB) { NewAzure(tb) },
		"Pushgateway": func(tb testing.TB) { NewPushgateway(tb) },
	} {
		t.Run(name, func(t *testing.T) {
			start(t)

			listeners := serverListeners(t)
			require.NotEmpty(t, listeners)
			for _, socket := range listeners {
				assert.True(t, socket.LocalAddr.IsLoopback(), "port %d listens on %s", socket.LocalPort, socket.LocalAddr)
			}
		})
	}
}

// serverListeners returns the listening TCP sockets of this process's descendants.
func serverListeners(t *testing.T) procfs.NetTCP {
	t.Helper()
	fs, err := procfs.NewDefaultFS()
	require.NoError(t, err)

	var open []string
	for _, pid := range Descendants(os.Getpid()) {
		if p, err := fs.Proc(pid); err == nil {
			targets, _ := p.FileDescriptorTargets() // The process may have exited.
			open = append(open, targets...)
		}
	}
	if os.Geteuid() == 0 && !slices.ContainsFunc(open, func(target string) bool { return target != "" }) {
		t.Skip("inspecting a server that runs as another user requires CAP_SYS_PTRACE")
	}

	v4, err := fs.NetTCP() //nolint:staticcheck // Netlink is faster, but needs another library.
	require.NoError(t, err)
	v6, _ := fs.NetTCP6() //nolint:staticcheck // Likewise. It fails if IPv6 is disabled.

	const stateListen = 10
	var listeners procfs.NetTCP
	for _, socket := range slices.Concat(v4, v6) {
		if socket.St == stateListen && slices.Contains(open, fmt.Sprintf("socket:[%d]", socket.Inode)) {
			listeners = append(listeners, socket)
		}
	}
	return listeners
}
