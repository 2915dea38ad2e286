package claim_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/pkg/claim"
)

// participantEnv names the variable that makes the test binary run as a participant. It holds a
// participantSpec.
const participantEnv = "CLAIM_TEST_PARTICIPANT"

// participantName is the holder name of a participant.
const participantName = "participant"

// participantWindow is the window in bakery mode.
const participantWindow = 4 * time.Second

// participantSpec configures a participant subprocess.
type participantSpec struct {
	Mode  claim.Mode
	DSN   string
	Dir   string
	Table string
}

// participantMain acquires a claim, prints "held" and reads one command per line. "verify" and
// "commit" print the result of Verify. "release", the end of the input and SIGTERM release the claim
// and exit. Tests run it in a subprocess to pause, terminate or kill it.
func participantMain(encoded string, in io.Reader, out io.Writer) error {
	var spec participantSpec
	if err := json.Unmarshal([]byte(encoded), &spec); err != nil {
		return err
	}

	// The handler is never removed, so that SIGTERM cannot interrupt the release.
	ctx, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	reply := func(args ...any) { fmt.Fprintln(out, args...) } //nolint:errcheck // The parent may have stopped reading.
	claimer, err := claim.Open(ctx, claim.Config{
		Mode: spec.Mode, DSN: spec.DSN, Dir: spec.Dir, Holder: participantName, Window: participantWindow, Timing: fastTiming(),
	})
	if err != nil {
		return err
	}
	defer claimer.Close() //nolint:errcheck // The process ends.
	held, err := claimer.Acquire(ctx, keyOf(spec.Table), claim.AcquireOptions{
		OnWait: func(claim.Waiting) { reply("waiting") },
	})

	if ctx.Err() != nil && err != nil {
		return nil // SIGTERM canceled the wait.
	}
	if err != nil {
		return err
	}

	reply("held")
	commands := make(chan string)
	go func() {
		defer close(commands)
		for lines := bufio.NewScanner(in); lines.Scan(); {
			commands <- lines.Text()
		}
	}()

	for running := true; running; {
		var command string
		select {
		case <-ctx.Done():
			running = false
		case command, running = <-commands:
		}

		switch {
		case !running:
		case command == "release":
			reply("releasing")
			running = false
		default:
			if _, err := held.Verify(context.Background()); err != nil {
				reply("verify:", err)
			} else {
				reply("verified")
			}
		}
	}
	return held.Release(context.Background())
}

// participant is a subprocess that runs participantMain.
type participant struct {
	spec  participantSpec
	cmd   *exec.Cmd
	in    io.WriteCloser
	lines *bufio.Scanner
}

// startParticipant starts a participant, which is killed when the test ends.
func startParticipant(t *testing.T, spec participantSpec) *participant {
	t.Helper()
	encoded, err := json.Marshal(spec)
	require.NoError(t, err)
	p := &participant{spec: spec, cmd: exec.Command(os.Args[0])}
	p.cmd.Env = append(os.Environ(), participantEnv+"="+string(encoded))
	p.cmd.Stderr = os.Stderr
	p.in, err = p.cmd.StdinPipe()
	require.NoError(t, err)
	out, err := p.cmd.StdoutPipe()
	require.NoError(t, err)
	p.lines = bufio.NewScanner(out)
	require.NoError(t, p.cmd.Start())
	t.Cleanup(func() {
		_ = p.cmd.Process.Kill()
		_ = p.cmd.Wait()
	})
	return p
}

// send writes a command to the process.
func (p *participant) send(t *testing.T, command string) {
	t.Helper()
	_, err := fmt.Fprintln(p.in, command)
	require.NoError(t, err)
}

// expect asserts that the next line, ignoring "waiting", is want.
func (p *participant) expect(t *testing.T, want string) {
	t.Helper()
	require.Equal(t, want, p.next(t, want))
}

// next returns the next line of output. It skips "waiting" unless that is the wanted line.
func (p *participant) next(t *testing.T, want string) string {
	t.Helper()
	for p.lines.Scan() {
		if line := p.lines.Text(); line == want || line != "waiting" {
			return line
		}
	}
	t.Fatalf("the process ended: %v", p.lines.Err())
	return ""
}
