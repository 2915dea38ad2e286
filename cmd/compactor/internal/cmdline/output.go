package cmdline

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
	"compactor/internal/report/layout"
	"compactor/internal/runner"
)

// The values of --output.
const (
	OutputText = "text"
	OutputJSON = "json"
)

func outputFormat(c *cli.Context) (string, error) {
	v, ok := String(c, "output")
	if !ok {
		return OutputText, nil
	}
	if v != OutputText && v != OutputJSON {
		return "", outcome.Usagef("--output %q: use text or json", v)
	}
	return v, nil
}

// Document is the result of a command. It is printed as text or marshaled as JSON.
type Document interface{ WriteText(w io.Writer) error }

// DocumentAction returns an action that prints the document that produce returns. An error
// returned with a document sets the exit code but is not printed, since the document contains it.
func DocumentAction(env Env, produce func(*cli.Context, Env) (Document, error)) cli.ActionFunc {
	return func(c *cli.Context) error {
		format, err := outputFormat(c)
		if err != nil {
			return err
		}

		doc, failure := produce(c, env)
		if doc == nil {
			return failure
		}

		// A quiet job writes its JSON to a file, and cron sends mail only if the job prints something else.
		if failure != nil && format == OutputJSON && Bool(c, "quiet") {
			_ = writeDocument(env.Stderr, OutputText, doc) // The exit code and the JSON report the failure too.
		}
		return printResult(env.Stdout, format, doc, failure)
	}
}

// NewReport returns a document that is value in JSON, and otherwise the result of format for the flags and the terminal.
func NewReport(c *cli.Context, env Env, value any, format func(layout.Options) string) Document {
	o := layout.Options{Verbose: Bool(c, "verbose"), Quiet: Bool(c, "quiet")}

	// Next to JSON, the text goes to stderr, which may be a file.
	if output, _ := String(c, "output"); output != OutputJSON && IsTerminal(env.Stdout) {
		_, noColor := env.Getenv("NO_COLOR")
		kind, _ := env.Getenv("TERM")
		o.Color = !noColor && kind != "dumb"
		o.Width = TerminalWidth(env.Stdout)
	}
	return NewDocument(value, func(w io.Writer) error { return WriteLines(w, format(o)) })
}

// NewDocument returns a document that is value in JSON, and the output of text otherwise.
func NewDocument(value any, text func(io.Writer) error) Document { return textDocument{value, text} }

type textDocument struct {
	value any
	text  func(io.Writer) error
}

func (d textDocument) WriteText(w io.Writer) error  { return d.text(w) }
func (d textDocument) MarshalJSON() ([]byte, error) { return json.Marshal(d.value) } //nolint:wrapcheck // writeJSON wraps it.

// TerminalWidth returns the number of columns of w, or 0 if w is not a terminal.
func TerminalWidth(w io.Writer) int {
	if f, ok := w.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil {
			return width
		}
	}
	return 0
}

// JSONOnlyError is an error that appears in the JSON form of a document but not in its text form.
type JSONOnlyError struct{ Err error }

func (e JSONOnlyError) Error() string { return e.Err.Error() }
func (e JSONOnlyError) Unwrap() error { return e.Err }

// printResult writes doc and returns outcome, marked as reported if doc includes it.
func printResult(w io.Writer, format string, doc Document, failure error) error {
	if err := writeDocument(w, format, doc); err != nil {
		return errors.Join(failure, err) // The outcome still determines the exit code.
	}
	if jsonOnly := (JSONOnlyError{}); failure == nil || (format != OutputJSON && errors.As(failure, &jsonOnly)) {
		return failure
	}
	return &ReportedError{failure}
}

func writeDocument(w io.Writer, format string, doc Document) error {
	if format == OutputJSON {
		return writeJSON(w, doc)
	}
	return doc.WriteText(redact.Writer(w))
}

// writeJSON indents v for a terminal. Otherwise it writes one line, so that a file of appended reports is in the JSON Lines
// format. Both forms have a space after each colon, which scripts search for.
func writeJSON(w io.Writer, v any) error {
	indent, lineBreaks := "", strings.NewReplacer(",\n", ", ", "\n", "") // A string cannot contain a raw line break.
	if IsTerminal(w) {
		indent, lineBreaks = "  ", strings.NewReplacer()
	}
	raw, err := json.MarshalIndent(v, "", indent)
	if err != nil {
		return fmt.Errorf("encode output: %w", err)
	}
	return WriteLines(w, lineBreaks.Replace(redact.String(string(raw)))+"\n")
}

// WriteLines writes text, which ends in a line break.
func WriteLines(w io.Writer, text string) error {
	if _, err := io.WriteString(w, text); err != nil {
		return fmt.Errorf("write result: %w", err)
	}
	return nil
}

// WriteColumns writes tab-separated lines as aligned columns.
func WriteColumns(w io.Writer, text string) error {
	var b strings.Builder // Writes to a Builder cannot fail.
	tw := tabwriter.NewWriter(&b, 0, 4, 2, ' ', 0)
	_, _ = io.WriteString(tw, text)
	_ = tw.Flush()
	return WriteLines(w, b.String())
}

// WriteFailure writes a JSON report for a command that failed before it had a result.
func WriteFailure(w io.Writer, err error) error {
	rep := runner.NewReport(time.Now(), err)
	rep.ExitCode = ExitCode(err)
	rep.Error = redact.String(err.Error())
	return writeJSON(w, rep)
}

// IsTerminal reports whether a reader or writer is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
