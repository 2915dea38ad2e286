package claimcmd

import (
	"bufio"
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/outcome"
)

func yesFlag() cli.Flag {
	return &cli.BoolFlag{Name: "yes", Usage: "do not ask for confirmation"}
}

// confirm prints the risk of an action and asks the user to type "yes", unless --yes is set. It
// returns a usage error if the user declines or standard input is not a terminal.
func confirm(c *cli.Context, s *session.Session, risk string) error {
	if c.Bool("yes") {
		return nil
	}
	if !cmdline.IsTerminal(s.Env.Stdin) {
		return outcome.Usagef("%s\nNothing was done: confirmation requires a terminal; use --yes to proceed", risk)
	}

	if _, err := fmt.Fprintf(s.Env.Stderr, "%s\nType yes to continue: ", risk); err != nil {
		return fmt.Errorf("ask for confirmation: %w", err)
	}

	input := make(chan string, 1)
	go func() { // Without input, this goroutine blocks until the process exits.
		line, _ := bufio.NewReader(s.Env.Stdin).ReadString('\n') // EOF without input counts as no.
		input <- strings.TrimSpace(line)
	}()

	select {
	case response := <-input:
		if response != "yes" {
			return outcome.Usagef("nothing was done: the action was not confirmed")
		}
		return nil
	case <-c.Done():
		return fmt.Errorf("ask for confirmation: %w", context.Cause(c.Context))
	}
}
