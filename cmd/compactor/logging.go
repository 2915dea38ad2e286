package main

import (
	"io"
	"slices"
	"time"

	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/internal/outcome"
	"compactor/internal/redact"
)

// newLogger returns a logger that writes to out, in console format if stderr is a terminal and as
// JSON lines otherwise. --log-level overrides minLevel and --quiet.
func newLogger(c *cli.Context, env environment, out io.Writer, minLevel zerolog.Level) (zerolog.Logger, error) {
	level := max(minLevel, zerolog.InfoLevel)
	if isConcise(c, env) {
		level = max(level, zerolog.WarnLevel)
	}
	if boolFlag(c, "quiet") {
		level = max(level, zerolog.ErrorLevel) // Many warnings describe a lasting setup and would recur in every run.
	}
	if v, ok := stringFlag(c, "log-level"); ok {
		requested, err := zerolog.ParseLevel(v)
		if err != nil || !slices.Contains([]string{"debug", "info", "warn", "error"}, v) {
			return zerolog.Nop(), outcome.Usagef("--log-level %q: use debug, info, warn or error", v)
		}
		level = requested
	}

	format, _ := stringFlag(c, "log-format")
	switch {
	case (format == "" || format == "auto") && isTerminal(env.stderr), format == "console":
		_, noColor := env.getenv("NO_COLOR")
		console := zerolog.ConsoleWriter{Out: out, NoColor: noColor || !isTerminal(env.stderr), TimeFormat: time.RFC3339}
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
