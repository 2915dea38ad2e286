package claimcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/outcome"
	"compactor/pkg/claim"
)

// Exit codes for failures of `claim exec` itself. They follow env(1).
const (
	exitExecFailure = 125
	exitCannotStart = 126
	exitNotFound    = 127
)

// graceFlag sets how long the command may keep running after the claim is lost.
const graceFlag = "grace"

// killAllowance is the time allowed for the command to exit after SIGKILL.
const killAllowance = time.Second

func claimExecCommand(env cmdline.Env) *cli.Command {
	const category = "Command:"
	return &cli.Command{
		Name:      "exec",
		UsageText: "compactor claim exec [flags] TABLE -- COMMAND [argument...]",
		Flags: append([]cli.Flag{
			&cli.IntFlag{Name: "conflict-exit-code", Value: 1, Category: category, Usage: "exit with `STATUS` if --claim-timeout expires"},
			&cli.DurationFlag{Name: graceFlag, Value: 5 * time.Second, Category: category, Usage: "if the claim is lost, wait `DURATION` between SIGTERM and SIGKILL; the default is shorter if the bakery's window is under 12s"},
		}, claimFlagSet()...),
		OnUsageError: func(c *cli.Context, err error, sub bool) error {
			return asExecFailure(cmdline.OnUsageError(c, err, sub))
		},
		Action: func(c *cli.Context) error {
			err := claimExec(c.Context, c, env)
			if errors.Is(err, claim.ErrHeld) {
				return &cmdline.ExitError{Code: c.Int("conflict-exit-code"), Err: err}
			}
			return asExecFailure(err)
		},
	}
}

// asExecFailure attaches exit code 125 to err, unless err already carries an exit code or was
// caused by a signal.
func asExecFailure(err error) error {
	var status *cmdline.ExitError
	var sigErr outcome.Signal
	if err == nil || errors.As(err, &status) || errors.As(err, &sigErr) {
		return err
	}
	return &cmdline.ExitError{Code: exitExecFailure, Err: err}
}

// parseExec parses the arguments and looks up the command without starting it.
func parseExec(c *cli.Context, env cmdline.Env) (ident table.Identifier, cmd *exec.Cmd, err error) {
	args := c.Args().Slice()
	if len(args) < 3 || args[1] != "--" {
		return nil, nil, outcome.Usagef("usage: compactor claim exec TABLE -- COMMAND [argument...]")
	}
	if ident, err = cmdline.ParseSingleTable(args[0]); err != nil {
		return nil, nil, err
	}
	if code := c.Int("conflict-exit-code"); code < 0 || code > 255 {
		return nil, nil, outcome.Usagef("--conflict-exit-code %d: use 0 to 255", code)
	}
	if grace := c.Duration(graceFlag); grace < 0 {
		return nil, nil, outcome.Usagef("--grace %s: use 0s or more", grace)
	}

	path, err := exec.LookPath(args[2])
	if err != nil {
		code := exitCannotStart
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
			code = exitNotFound
		}
		return nil, nil, &cmdline.ExitError{Code: code, Err: fmt.Errorf("find command: %w", err)}
	}

	cmd = exec.Command(path, args[3:]...) //nolint:noctx // The supervisor stops it with SIGTERM, then SIGKILL.
	cmd.Args[0] = args[2]
	cmd.Stdin = env.Stdin
	cmd.Stdout = env.Stdout
	cmd.Stderr = env.Stderr
	return ident, cmd, nil
}

// claimExec acquires the claim, runs the command, and then verifies and releases the claim. If this
// process is killed, its session ends and releases the claim. On Linux the command is killed too.
func claimExec(ctx context.Context, c *cli.Context, env cmdline.Env) error {
	typed, cmd, err := parseExec(c, env)
	if err != nil {
		return err
	}

	s, err := session.Open(c, env, session.Options{Catalog: session.CatalogOptional, LogLevel: zerolog.WarnLevel})
	if err != nil {
		return err
	}
	defer s.Close()
	cmd.Env = append(cmd.Environ(), s.Config.Discovery.ChildEnv()...)

	// The default grace period is shortened to fit the mesh's window.
	grace := c.Duration(graceFlag) + killAllowance
	err = connect(c, s, grace)
	if tooLong, ok := errors.AsType[*claim.GraceError](err); ok && !c.IsSet(graceFlag) {
		grace = tooLong.Max
		err = connect(c, s, grace)
	}
	if err != nil {
		return err
	}

	tbl, err := resolveClaimedTable(ctx, s, typed)
	if err != nil {
		return err
	}

	// A signal cancels the wait. Once the claim is held, signals are forwarded to the command.
	waitCtx, cancelWait := context.WithCancelCause(context.WithoutCancel(ctx))
	detach := context.AfterFunc(ctx, func() { cancelWait(context.Cause(ctx)) })
	held, err := s.Runner.Acquire(waitCtx, tbl.key)
	if err != nil {
		return fmt.Errorf("%s: %w", tbl.name, err)
	}
	defer func() {
		// A failed release is only a warning, because closing the session also releases the claim.
		if err := held.Release(context.WithoutCancel(ctx)); err != nil {
			s.Log.Warn().Err(err).Msg("failed to release the claim")
		}
	}()

	// Subscribe before detaching, so that no signal is missed in between.
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, forwardedSignals()...)
	defer signal.Stop(signals)
	if !detach() {
		return context.Cause(ctx)
	}

	command := &supervisor{cmd: cmd, grace: grace - killAllowance, ownGroup: !cmdline.IsTerminal(env.Stdin) && !inForeground(), log: s.Log}
	status, err := command.run(held.Context(), signals) //nolint:contextcheck // The claim's context is canceled when the claim is lost.
	if err != nil {
		return err
	}

	// The claim may have been lost just before the command exited, too late to be detected.
	verifyCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if _, err := held.Verify(verifyCtx); err != nil {
		return fmt.Errorf("command ended with status %d, but the claim could not be verified afterward: %w", status, err)
	}
	if status != 0 {
		return &cmdline.ReportedError{Err: &cmdline.ExitError{Code: status}}
	}
	return nil
}
