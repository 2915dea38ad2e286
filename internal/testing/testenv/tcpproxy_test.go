package testenv

import (
	"context"
	"net"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// connectVia connects to the database through the proxy.
func connectVia(t *testing.T, p *TCPProxy, db *Database) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), strings.Replace(db.DSN, loopback(db.Server.Port), p.Addr, 1))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) }) // Some tests cut the connection.
	return conn
}

func TestTCPProxy_Forwards(t *testing.T) {
	db := Postgres(t)
	conn := connectVia(t, NewTCPProxy(t, loopback(db.Server.Port)), db)
	var sum int
	require.NoError(t, conn.QueryRow(t.Context(), "SELECT sum(length(v)) FROM (VALUES (repeat('x', 200000)), ($1)) t(v)",
		strings.Repeat("y", 300000)).Scan(&sum))
	require.Equal(t, 500000, sum)
}

func TestTCPProxy_Stall(t *testing.T) {
	db := Postgres(t)
	p := NewTCPProxy(t, loopback(db.Server.Port))
	conn := connectVia(t, p, db)

	p.Stall()
	done := make(chan error, 1)
	go func() {
		_, err := conn.Exec(context.Background(), "SELECT 1")
		done <- err
	}()
	select {
	case err := <-done:
		t.Fatalf("query returned while stalled: %v", err)
	case <-time.After(300 * time.Millisecond):
	}

	p.Resume()
	select {
	case err := <-done:
		require.NoError(t, err)
	case <-time.After(10 * time.Second):
		t.Fatal("no response after Resume")
	}
}

func TestTCPProxy_StallAt(t *testing.T) {
	db := Postgres(t)
	p := NewTCPProxy(t, loopback(db.Server.Port))
	conn := connectVia(t, p, db)
	stalled := p.StallAt(regexp.MustCompile("SELECT 2"))
	_, err := conn.Exec(t.Context(), "SELECT 1")
	require.NoError(t, err)

	done := make(chan error, 1)
	go func() {
		_, err := conn.Exec(context.Background(), "SELECT 2")
		done <- err
	}()
	<-stalled
	require.Empty(t, done)

	p.Resume()
	require.NoError(t, <-done)
}

func TestTCPProxy_Cut(t *testing.T) {
	db := Postgres(t)
	p := NewTCPProxy(t, loopback(db.Server.Port))
	for _, stalled := range []bool{false, true} {
		conn := connectVia(t, p, db)
		if stalled {
			p.Stall()
		}
		p.Cut()
		_, err := conn.Exec(t.Context(), "SELECT 1")
		require.Error(t, err)
		p.Resume()
		_, err = connectVia(t, p, db).Exec(t.Context(), "SELECT 1")
		require.NoError(t, err)
	}
}

func TestTCPProxy_Refuse(t *testing.T) {
	db := Postgres(t)
	p := NewTCPProxy(t, loopback(db.Server.Port))
	p.Refuse()
	_, err := pgx.Connect(t.Context(), strings.Replace(db.DSN, loopback(db.Server.Port), p.Addr, 1))
	require.Error(t, err)

	p.Resume()
	connectVia(t, p, db)
}

func TestTCPProxy_PropagatesClose(t *testing.T) {
	db := Postgres(t)
	conn := connectVia(t, NewTCPProxy(t, loopback(db.Server.Port)), db)
	var pid uint32
	require.NoError(t, conn.QueryRow(t.Context(), "SELECT pg_backend_pid()").Scan(&pid))

	db.Exec(t, "DO $$ BEGIN PERFORM pg_terminate_backend("+strconv.FormatUint(uint64(pid), 10)+"); END $$")
	_, err := conn.Exec(t.Context(), "SELECT 1")
	require.Error(t, err)
}

func TestReservePorts_DistinctAndFree(t *testing.T) {
	seen := map[int]bool{}
	for range 20 {
		block, err := reservePorts()
		require.NoError(t, err)
		defer block.release()
		require.False(t, seen[block.first])
		seen[block.first] = true
		l, err := net.Listen("tcp", loopback(block.port(blockSize-2)))
		require.NoError(t, err)
		require.NoError(t, l.Close())
	}
}
