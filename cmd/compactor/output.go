package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"compactor/internal/doctor"
	"compactor/internal/metrics"
	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/version"
)

const (
	outputText = "text"
	outputJSON = "json"
)

func outputFormat(c *cli.Context) (string, error) {
	v, ok := stringFlag(c, "output")
	if !ok {
		return outputText, nil
	}
	if v != outputText && v != outputJSON {
		return "", outcome.Usagef("--output %q: use text or json", v)
	}
	return v, nil
}

// document is the result of a command. It is printed as text or marshaled as JSON.
type document interface{ WriteText(w io.Writer) error }

// documentAction returns an action that prints the document that produce returns. An error
// returned with a document sets the exit code but is not printed, since the document contains it.
func documentAction(env environment, produce func(*cli.Context, environment) (document, error)) cli.ActionFunc {
	return func(c *cli.Context) error {
		format, err := outputFormat(c)
		if err != nil {
			return err
		}

		doc, failure := produce(c, env)
		if doc == nil {
			return failure
		}

		if format == outputText {
			doc = formatForTerminal(c, env, doc)
		}
		return printResult(env.stdout, format, doc, failure)
	}
}

// runDocument is the report of a command that runs steps.
type runDocument struct{ *result.Run }

func (d runDocument) WriteText(w io.Writer) error {
	return report.Write(w, *d.Run, report.TextOptions{})
}

// textFunc adapts a function to the document interface.
type textFunc func(io.Writer) error

func (f textFunc) WriteText(w io.Writer) error { return f(w) }

// formatForTerminal applies --verbose, --quiet and the terminal width to the documents that support them.
func formatForTerminal(c *cli.Context, env environment, doc document) document {
	width := terminalWidth(env.stdout)
	opts := report.TextOptions{Verbose: boolFlag(c, "verbose"), Quiet: boolFlag(c, "quiet"), Width: width}
	switch doc := doc.(type) {
	case runDocument:
		return textFunc(func(w io.Writer) error { return report.Write(w, *doc.Run, opts) })
	case checkReport:
		return textFunc(func(w io.Writer) error { return writeLines(w, report.FormatChecks(doc.outcomes, opts)) })
	case doctor.Report:
		return textFunc(func(w io.Writer) error { return doc.Render(w, width) })
	}
	return doc
}

// terminalWidth returns the number of columns of w, or 0 if w is not a terminal.
func terminalWidth(w io.Writer) int {
	if f, ok := w.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil {
			return width
		}
	}
	return 0
}

// isConcise reports whether the log goes to a terminal and no flag asks for details.
// The log then omits informational messages and the run ID.
func isConcise(c *cli.Context, env environment) bool {
	return isTerminal(env.stderr) && !wantsFullLog(c)
}

func wantsFullLog(c *cli.Context) bool {
	_, hasLevel := stringFlag(c, "log-level")
	format, _ := stringFlag(c, "log-format")
	return hasLevel || boolFlag(c, "verbose") || format == outputJSON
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

// jsonOnlyError is an error that appears in the JSON form of a document but not in its text form.
type jsonOnlyError struct{ error }

func (e jsonOnlyError) Unwrap() error { return e.error }

// printResult writes doc and returns outcome, marked as reported if doc includes it.
func printResult(w io.Writer, format string, doc document, failure error) error {
	if err := writeDocument(w, format, doc); err != nil {
		return errors.Join(failure, err) // The outcome still determines the exit code.
	}
	if jsonOnly := (jsonOnlyError{}); failure == nil || format != outputJSON && errors.As(failure, &jsonOnly) {
		return failure
	}
	return &reportedError{failure}
}

func writeDocument(w io.Writer, format string, doc document) error {
	w = redact.Writer(w)
	if format == outputJSON {
		return writeJSON(w, doc)
	}
	return doc.WriteText(w)
}

func writeJSON(w io.Writer, v any) error {
	raw, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return fmt.Errorf("encode output: %w", err)
	}
	return writeLines(w, string(raw)+"\n")
}

func writeLines(w io.Writer, text string) error {
	if _, err := io.WriteString(w, text); err != nil {
		return fmt.Errorf("write result: %w", err)
	}
	return nil
}

// writeColumns writes tab-separated lines as aligned columns.
func writeColumns(w io.Writer, text string) error {
	var b strings.Builder // Writes to a Builder cannot fail.
	tw := tabwriter.NewWriter(&b, 0, 4, 2, ' ', 0)
	_, _ = io.WriteString(tw, text)
	_ = tw.Flush()
	return writeLines(w, b.String())
}

// writeFailure writes a JSON report for a command that failed before it had a result.
func writeFailure(w io.Writer, err error) error {
	rep := finishReport(newReport(time.Now()), time.Now(), err)
	rep.Error = redact.String(err.Error())
	return writeJSON(w, rep)
}

// canDrawProgress reports whether stderr is a terminal that supports redrawing lines.
func canDrawProgress(env environment) bool {
	kind, _ := env.getenv("TERM")
	return isTerminal(env.stderr) && kind != "dumb"
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// publishMetrics exports the metrics of a run. A failure is logged and does not fail the run.
func (s *session) publishMetrics(ctx context.Context, rep result.Run, gone metrics.Gone) {
	if !rep.DryRun {
		s.exportMetrics(ctx, func(ctx context.Context, to metrics.Target) error { return metrics.Publish(ctx, to, rep, gone) })
	}
}

func (s *session) exportMetrics(ctx context.Context, publish func(context.Context, metrics.Target) error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 15*time.Second) // Publish even after a signal.
	defer cancel()
	cfg := s.cfg.Metrics
	if err := publish(ctx, metrics.Target{Textfile: cfg.Textfile, Pushgateway: string(cfg.Pushgateway), Job: cfg.Job}); err != nil {
		s.log.Error().Err(err).Msg("publish metrics")
	}
}

func newReport(started time.Time) result.Run {
	return result.Run{
		Program: "compactor", Version: version.Get().Version, StartedAt: started.UTC(), Tables: []result.Table{},
	}
}

// finishReport returns rep with its finish time and exit code set.
func finishReport(rep result.Run, at time.Time, failure error) result.Run {
	rep.FinishedAt, rep.ExitCode = at.UTC(), exitCode(failure)
	return rep
}
