package session

import (
	"io"
	"os"
	"slices"
	"time"

	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/outcome"
	"compactor/internal/redact"
)

// newLogger returns a logger that writes to out, in console format if stderr is a terminal and as
// JSON lines otherwise. --log-level overrides minLevel and --quiet.
func newLogger(c *cli.Context, env cmdline.Env, out io.Writer, minLevel zerolog.Level) (zerolog.Logger, error) {
	level := max(minLevel, zerolog.InfoLevel)
	if isConcise(c, env) {
		level = max(level, zerolog.WarnLevel)
	}
	if cmdline.Bool(c, "quiet") {
		level = max(level, zerolog.ErrorLevel) // Many warnings describe a lasting setup and would recur in every run.
	}
	if v, ok := cmdline.String(c, "log-level"); ok {
		requested, err := zerolog.ParseLevel(v)
		if err != nil || !slices.Contains([]string{"debug", "info", "warn", "error"}, v) {
			return zerolog.Nop(), outcome.Usagef("--log-level %q: use debug, info, warn or error", v)
		}
		level = requested
	}

	format, _ := cmdline.String(c, "log-format")
	switch {
	case (format == "" || format == "auto") && cmdline.IsTerminal(env.Stderr), format == "console":
		_, noColor := env.Getenv("NO_COLOR")
		console := zerolog.ConsoleWriter{Out: out, NoColor: noColor || !cmdline.IsTerminal(env.Stderr), TimeFormat: time.RFC3339}
		if isConcise(c, env) {
			console.PartsExclude = []string{zerolog.TimestampFieldName}
			console.FieldsExclude = []string{"run_id"}
		}
		out = console
	case !slices.Contains([]string{"", "auto", "json"}, format):
		return zerolog.Nop(), outcome.Usagef("--log-format %q: use auto, console or json", format)
	}

	// Tables log concurrently, so writes must be serialized.
	return zerolog.New(zerolog.SyncWriter(redact.Writer(out))).Level(level).Hook(utcTimestampHook{}), nil
}

// utcTimestampHook stamps each line in RFC 3339, UTC.
type utcTimestampHook struct{}

func (utcTimestampHook) Run(e *zerolog.Event, _ zerolog.Level, _ string) {
	e.Str(zerolog.TimestampFieldName, time.Now().UTC().Format(time.RFC3339Nano))
}

// isConcise reports whether the log goes to a terminal and no flag asks for details.
// The log then omits informational messages and the run ID.
func isConcise(c *cli.Context, env cmdline.Env) bool {
	return cmdline.IsTerminal(env.Stderr) && !wantsFullLog(c)
}

func wantsFullLog(c *cli.Context) bool {
	_, hasLevel := cmdline.String(c, "log-level")
	format, _ := cmdline.String(c, "log-format")
	return hasLevel || cmdline.Bool(c, "verbose") || format == cmdline.OutputJSON
}

// isSameDestination reports whether two streams lead to the same terminal, pipe or file, as after 2>&1.
func isSameDestination(a, b io.Writer) bool {
	fileA, isFileA := a.(*os.File)
	fileB, isFileB := b.(*os.File)
	if !isFileA || !isFileB {
		return false
	}

	infoA, errA := fileA.Stat()
	infoB, errB := fileB.Stat()
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// canDrawProgress reports whether stderr is a terminal that supports redrawing lines.
func canDrawProgress(env cmdline.Env) bool {
	kind, _ := env.Getenv("TERM")
	return cmdline.IsTerminal(env.Stderr) && kind != "dumb"
}
