package main

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/store"
	"compactor/internal/version"
)

// environment holds the process's arguments, variables and streams, so that tests can replace them.
type environment struct {
	args     []string
	getenv   func(string) (string, bool)
	stdin    io.Reader
	stdout   io.Writer
	stderr   io.Writer
	workDir  string           // where configuration discovery starts; empty disables it
	environ  []string         // NAME=value pairs, checked for misspelled names
	now      func() time.Time // clock for --max-duration; nil means time.Now
	testHook func(any)        // see runner.Runner
}

func (e environment) clock() func() time.Time {
	if e.now == nil {
		return time.Now
	}
	return e.now
}

// run parses the command line and runs the command. The error determines the exit code.
func run(ctx context.Context, env environment) error {
	store.Register()
	if len(env.args) > 1 && env.args[1] == completeCommand {
		return complete(ctx, env, env.args[2:])
	}

	app := newApp(env)
	l := parseCommandLine(app, env.args[min(1, len(env.args)):])
	if l.wantsHelp {
		return writeHelp(env.stdout, app, l.path)
	}

	err := l.checkRepeatedFlags(app)
	if err == nil {
		err = app.RunContext(ctx, l.flagsFirst())
	}
	if err == nil {
		return nil
	}

	err = redact.Error(outcome.WithCancelCause(ctx, err))
	if !wasReported(err) && l.wantsJSON() {
		return errors.Join(err, writeFailure(env.stdout, err))
	}
	return err
}

func newApp(env environment) *cli.App {
	app := &cli.App{
		Name:        "compactor",
		HideHelp:    true, // See help.go.
		Version:     version.Get().String(),
		Writer:      env.stdout,
		ErrWriter:   env.stderr,
		HideVersion: true,
		Flags:       append(globalFlags(), coldFrontFlags()...),
		Commands: slices.Concat(
			withCategory("Common commands", runCommand(env), inspectCommand(env), historyCommand(env), compactCommand(env)),
			withCategory("Other maintenance", expireCommand(env), orphansCommand(env), manifestsCommand(env), statisticsCommand(env)),
			withCategory("Recovery", checkCommand(env), repairCommand(env), restoreCommand(env)),
			withCategory("Distributed compaction", tasksCommand(env), workCommand(env), publishCommand(env)),
			withCategory("Locking", claimCommand(env)),
			withCategory("Setup", demoCommand(env), doctorCommand(env), configCommand(env), completionCommand(env), versionCommand(env), helpCommand(env)),
		),
		// urfave/cli must not exit the process: main maps errors to exit codes.
		ExitErrHandler: func(*cli.Context, error) {},
		OnUsageError:   onUsageError,
		Before:         rejectColdFrontFlags,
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
		c.OnUsageError = onUsageError
	}
	c.HideHelp = true
	for _, sub := range c.Subcommands {
		setUpCommand(sub)
	}

	if c.ArgsUsage == noArguments {
		c.Before = func(c *cli.Context) error {
			if c.Args().Present() {
				return outcome.Usagef("%s takes no arguments, but was given %q; see %[1]s --help", c.Command.HelpName, c.Args().First())
			}
			return nil
		}
	}
}

// noArguments is the ArgsUsage of a command that rejects positional arguments.
const noArguments = " "

func runWithoutCommand(c *cli.Context, env environment) error {
	switch {
	case boolFlag(c, "version"):
		return writeLines(env.stdout, versionLine())
	case c.Args().Present():
		return unknownCommandError("compactor", c.Args().First(), c.App.Commands)
	case isColdFrontInvocation(c):
		return documentAction(env, runColdFront)(c)
	}

	if err := writeHelp(env.stdout, c.App, nil); err != nil {
		return err
	}
	return outcome.Usagef("no command given")
}
