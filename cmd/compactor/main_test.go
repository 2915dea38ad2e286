package main

import (
	"flag"
	"os"
	"os/signal"
	"syscall"
	"testing"

	"github.com/urfave/cli/v2"

	"compactor/internal/testing/testenv"
)

// runMainEnv names the environment variable that makes the test binary run as compactor. It lets
// tests start, signal and kill real processes without a separate build.
const runMainEnv = "COMPACTOR_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(runMainEnv) != "" {
		main()
	}

	cli.HelpFlag = helpFlag{cli.HelpFlag.(*cli.BoolFlag)}
	handleIgnoredSignals()
	testenv.Main(m)
}

// handleIgnoredSignals installs handlers for signals that the parent process ignored, as nohup does
// and as shells do for background jobs. Child processes inherit ignored signals, whereas handled
// signals are reset to their default action.
func handleIgnoredSignals() {
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
}

// helpFlag wraps the CLI library's global help flag so that parsing writes to a copy. This lets tests
// run compactor concurrently in one process.
type helpFlag struct{ *cli.BoolFlag }

func (h helpFlag) Apply(set *flag.FlagSet) error {
	parsed := *h.BoolFlag
	return parsed.Apply(set)
}
