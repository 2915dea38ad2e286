package main

import (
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

	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/report"
	"compactor/internal/runner"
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
		return printResult(env.stdout, format, doc, failure)
	}
}

// reportOptions returns the effect of --verbose, --quiet and the terminal's width on a text report.
func reportOptions(c *cli.Context, env environment) report.TextOptions {
	return report.TextOptions{Verbose: boolFlag(c, "verbose"), Quiet: boolFlag(c, "quiet"), Width: terminalWidth(env.stdout)}
}

// newDocument returns a document that is value in JSON, and the output of text otherwise.
func newDocument(value any, text func(io.Writer) error) document { return textDocument{value, text} }

type textDocument struct {
	value any
	text  func(io.Writer) error
}

func (d textDocument) WriteText(w io.Writer) error  { return d.text(w) }
func (d textDocument) MarshalJSON() ([]byte, error) { return json.Marshal(d.value) } //nolint:wrapcheck // writeJSON wraps it.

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
type jsonOnlyError struct{ Err error }

func (e jsonOnlyError) Error() string { return e.Err.Error() }
func (e jsonOnlyError) Unwrap() error { return e.Err }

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
	rep := runner.NewReport(time.Now(), err)
	rep.ExitCode = exitCode(err)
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
