package claim_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/pkg/claim"
)

// writerEnv names the variable that makes the test binary run as a writer. It holds a writerSpec.
const writerEnv = "CLAIM_TEST_WRITER"

// writerSpec configures a writer subprocess.
type writerSpec struct {
	Name, DSN, CatalogURL string
	Node                  int
	Key                   claim.Key
	Window, Lease         time.Duration
	Delays                writerDelays
	Seed                  uint64
}

// writerMain runs a writer until in is closed. Tests run it in a subprocess to pause or kill it.
func writerMain(spec string, in io.Reader) error {
	var s writerSpec
	if err := json.Unmarshal([]byte(spec), &s); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, in) // A read error also stops the writer.
		stop()
	}()

	cfg := claim.Config{Mode: claim.ModeBakery, DSN: s.DSN, Holder: s.Name, Window: s.Window,
		Timing: claim.Timing{Lease: cmp.Or(s.Lease, 30*time.Second), Probe: time.Second}}
	c, err := claim.Open(ctx, cfg)
	for err != nil { // The node may be down.
		if !sleepContext(ctx, 100*time.Millisecond) {
			return nil
		}
		c, err = claim.Open(ctx, cfg)
	}
	defer c.Close() //nolint:errcheck // The process ends.
	w := &writer{name: s.Name, node: s.Node, claimer: c, key: s.Key, catalog: remoteCatalog(s.CatalogURL), delays: s.Delays,
		random: rand.New(rand.NewPCG(s.Seed, uint64(s.Node))), retryOnError: true}
	return w.run(ctx, 1<<30)
}

// remoteCatalog is the address of a fakeCatalog in another process.
type remoteCatalog string

// swapRequest is the body of a remote compare-and-swap.
type swapRequest struct {
	Commit   commit
	Latency  time.Duration
	Deadline time.Time
}

// serve exposes f to subprocesses over HTTP.
func (f *fakeCatalog) serve(tb testing.TB) remoteCatalog {
	tb.Helper()
	mux := http.NewServeMux()
	handle(mux, "read", func(ctx context.Context, _ int) (int, error) { return f.read(ctx) })
	handle(mux, "granted", func(ctx context.Context, g grant) (int, error) { return 0, f.recordGrant(ctx, g) })
	handle(mux, "confirm", func(ctx context.Context, number int) (int, error) { return 0, f.confirm(ctx, number) })
	handle(mux, "swap", func(ctx context.Context, r swapRequest) (int, error) {
		// A request stays in flight even if its client dies.
		ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), r.Deadline)
		defer cancel()
		return f.compareAndSwap(ctx, r.Commit, r.Latency)
	})

	server := httptest.NewServer(mux)
	tb.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return remoteCatalog(server.URL)
}

// handle registers a remote call with a JSON argument and result.
func handle[T any](mux *http.ServeMux, call string, handler func(context.Context, T) (int, error)) {
	mux.HandleFunc("/"+call, func(w http.ResponseWriter, r *http.Request) {
		var argument T
		if err := json.NewDecoder(r.Body).Decode(&argument); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		number, err := handler(r.Context(), argument)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(number) // The client may be dead.
	})
}

// call invokes a method of the remote catalog.
func (r remoteCatalog) call(ctx context.Context, call string, argument any) (number int, err error) {
	body, err := json.Marshal(argument)
	if err != nil {
		return 0, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, string(r)+"/"+call, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}

	resp, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close() //nolint:errcheck // Nothing was written.
	if resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("%s: %s", call, resp.Status)
	}
	return number, json.NewDecoder(resp.Body).Decode(&number)
}

func (r remoteCatalog) read(ctx context.Context) (int, error) { return r.call(ctx, "read", 0) }

func (r remoteCatalog) recordGrant(ctx context.Context, g grant) error {
	_, err := r.call(ctx, "granted", g)
	return err
}

func (r remoteCatalog) confirm(ctx context.Context, number int) error {
	_, err := r.call(ctx, "confirm", number)
	return err
}

func (r remoteCatalog) compareAndSwap(ctx context.Context, c commit, latency time.Duration) (int, error) {
	deadline, _ := ctx.Deadline()
	return r.call(ctx, "swap", swapRequest{Commit: c, Latency: latency, Deadline: deadline})
}

// writerProcess is a subprocess that runs writerMain.
type writerProcess struct {
	spec writerSpec
	cmd  *exec.Cmd
	in   io.WriteCloser
}

// startWriter starts a writer subprocess, which is killed when the test ends.
func startWriter(tb testing.TB, spec writerSpec) *writerProcess {
	tb.Helper()
	encoded, err := json.Marshal(spec)
	require.NoError(tb, err)
	p := &writerProcess{spec: spec, cmd: exec.Command(os.Args[0])}
	p.cmd.Env = append(os.Environ(), writerEnv+"="+string(encoded))
	p.cmd.Stderr = os.Stderr
	p.in, err = p.cmd.StdinPipe()
	require.NoError(tb, err)
	require.NoError(tb, p.cmd.Start())
	tb.Cleanup(p.kill)
	return p
}

// kill kills the process and waits for it to exit. It is idempotent.
func (p *writerProcess) kill() {
	_ = p.cmd.Process.Kill() // It may have ended.
	_ = p.cmd.Wait()
}

// finish stops the process gracefully.
func (p *writerProcess) finish(tb testing.TB) {
	tb.Helper()
	require.NoError(tb, p.in.Close())
	require.NoError(tb, p.cmd.Wait())
}
