package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"compactor/internal/iceberg/tablename"
	"compactor/internal/redact"
)

// clearScreen clears a terminal and its scrollback, and moves the cursor to the top.
const clearScreen = "\x1b[2J\x1b[3J\x1b[H"

// watch inspects the tables periodically until ctx is canceled or writing fails. If the first
// inspection fails, watch returns its error. Later failures are displayed and retried.
func (i inspector) watch(ctx context.Context) error {
	started := false
	for {
		doc, outcome, err := i.inspectAll(ctx)
		switch {
		case ctx.Err() != nil:
			return &reportedError{context.Cause(ctx)}
		case err != nil && !started:
			return err
		}

		started = true
		if err := i.printFrame(doc, err); err != nil {
			return err
		}
		if outcome != nil {
			i.log.Debug().Err(outcome).Msg("inspection failed; will retry")
		}

		timer := time.NewTimer(i.interval)
		select {
		case <-ctx.Done():
			timer.Stop()
			return &reportedError{context.Cause(ctx)}
		case <-timer.C:
		}
	}
}

// printFrame prints an inspection in a single write to avoid flicker.
func (i inspector) printFrame(doc inspection, failed error) error {
	var b bytes.Buffer
	if i.format != outputJSON {
		i.writeHeading(&b)
	}

	var err error
	switch {
	case failed == nil:
		err = writeDocument(&b, i.format, i.document(doc))
	case i.format == outputJSON:
		err = writeFailure(&b, failed)
	default:
		fmt.Fprintf(&b, "%s\n", tablename.EscapeMultiline(redact.String(failed.Error())))
	}

	if err = errors.Join(err, writeLines(i.env.stdout, b.String())); err != nil {
		return err
	}
	if failed != nil {
		return nil // Keep the last successful HTML report.
	}
	return i.writeHTML(doc)
}

// writeHeading clears the screen, if stdout is a terminal, and prints the current time.
func (i inspector) writeHeading(w io.Writer) {
	before := "\n"
	if kind, _ := i.env.getenv("TERM"); isTerminal(i.env.stdout) && kind != "dumb" {
		before = clearScreen
	}
	fmt.Fprintf(w, "%s%s, every %s\n\n", before, i.now().UTC().Format(time.RFC3339), i.interval) //nolint:errcheck // Writes to a buffer cannot fail.
}
