package main

import (
	"context"
	"errors"
	"io"
	"log"
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/claimcmd"
	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/coldfront"
	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/version"
)

// run parses the command line and runs the command. The error determines the exit code.
func run(ctx context.Context, env cmdline.Env) error {
	log.SetOutput(io.Discard) // iceberg-go prints advice that does not apply and would corrupt JSON logs.
	if len(env.Args) > 1 && env.Args[1] == completeCommand {
		return complete(ctx, env, env.Args[2:])
	}

	app := newApp(env)
	l := parseCommandLine(app, env.Args[min(1, len(env.Args)):])
	if l.wantsHelp {
		return writeHelp(env.Stdout, app, l.path)
	}

	err := l.checkRepeatedFlags(app)
	if err == nil {
		err = app.RunContext(ctx, l.flagsFirst())
	}
	if err == nil {
		return nil
	}

	err = redact.Error(outcome.WithCancelCause(ctx, err))
	if !cmdline.WasReported(err) && l.wantsJSON() {
		return errors.Join(err, cmdline.WriteFailure(env.Stdout, err))
	}
	return err
}

func newApp(env cmdline.Env) *cli.App {
	app := &cli.App{
		Name:        "compactor",
		HideHelp:    true, // See help.go.
		Version:     version.Get().String(),
		Writer:      env.Stdout,
		ErrWriter:   env.Stderr,
		HideVersion: true,
		// A comma can be part of a name.
		DisableSliceFlagSeparator: true,
		Flags:                     append(cmdline.GlobalFlags(), coldfront.Flags()...),
		Commands: slices.Concat(
			withCategory("Common commands", runCommand(env), inspectCommand(env), historyCommand(env), compactCommand(env)),
			withCategory("Other maintenance", expireCommand(env), orphansCommand(env), manifestsCommand(env), statisticsCommand(env), ttlCommand(env)),
			withCategory("Recovery", checkCommand(env), repairCommand(env), restoreCommand(env)),
			withCategory("Distributed compaction", tasksCommand(env), workCommand(env), publishCommand(env)),
			withCategory("Locking", claimcmd.Command(env)),
			withCategory("Setup", demoCommand(env), doctorCommand(env), configCommand(env), completionCommand(env), versionCommand(env), helpCommand(env)),
		),
		// urfave/cli must not exit the process: main maps errors to exit codes.
		ExitErrHandler: func(*cli.Context, error) {},
		OnUsageError:   cmdline.OnUsageError,
		Before:         coldfront.RejectFlags,
		Action:         func(c *cli.Context) error { return runWithoutCommand(c, env) },
	}

	for _, c := range app.Commands {
		setUpCommand(c)
	}
	return app
}

// withCategory assigns commands to a section of the help.
func withCategory(category string, commands ...*cli.Command) []*cli.Command {
	for _, c := range commands {
		c.Category = category
	}
	return commands
}

// setUpCommand applies the settings that all commands share to c and its subcommands.
func setUpCommand(c *cli.Command) {
	if c.OnUsageError == nil {
		c.OnUsageError = cmdline.OnUsageError
	}
	c.HideHelp = true
	for _, sub := range c.Subcommands {
		setUpCommand(sub)
	}

	if c.ArgsUsage == cmdline.NoArguments {
		c.Before = func(c *cli.Context) error {
			if c.Args().Present() {
				return outcome.Usagef("%s takes no arguments, but was given %q; see %[1]s --help", c.Command.HelpName, c.Args().First())
			}
			return nil
		}
	}
}

func runWithoutCommand(c *cli.Context, env cmdline.Env) error {
	switch {
	case cmdline.Bool(c, "version"):
		return cmdline.WriteLines(env.Stdout, versionLine())
	case c.Args().Present():
		return cmdline.UnknownCommandError("compactor", c.Args().First(), c.App.Commands)
	case coldfront.IsInvocation(c):
		return cmdline.DocumentAction(env, coldfront.Run)(c)
	}

	if err := writeHelp(env.Stdout, c.App, nil); err != nil {
		return err
	}
	return outcome.Usagef("no command given")
}
