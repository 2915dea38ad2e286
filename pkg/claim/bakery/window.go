package bakery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// defaultWindow is the window of a new mesh unless Plan.Window is set.
const defaultWindow = 20 * time.Second

// checkWindow resolves in.Window. It rejects a change while an affected node has a claim, because
// the claim's lease depends on the old value.
func (in *installer) checkWindow(ctx context.Context) error {
	active, _ := in.splitActive()
	if in.Window == 0 {
		for _, m := range active {
			in.Window = cmp.Or(in.Window, m.window)
		}
		if len(active) > 0 && (in.Window == 0 || len(in.outdated(active)) > 0) {
			return fmt.Errorf("%w: the nodes do not agree on a window; set claim.window to choose one", ErrInvalidPlan)
		}
		in.Window = cmp.Or(in.Window, defaultWindow)
	}
	in.report.Window = in.Window

	for _, m := range in.outdated(active) {
		if err := m.checkIdle(ctx); err != nil {
			return err
		}
	}
	return nil
}

// outdated returns the members that accept claims with a window other than the plan's.
func (in *installer) outdated(members []*member) (found []*member) {
	for _, m := range members {
		if m.window != 0 && m.window != in.Window {
			found = append(found, m)
		}
	}
	return found
}

// checkIdle returns a *CheckError if a writer of the node holds or waits for a claim.
func (m *member) checkIdle(ctx context.Context) error {
	var busy bool
	err := m.queryRow(ctx, "look for claims", []any{&busy}, "SELECT EXISTS (SELECT FROM bakery.status() s WHERE s.node = $1 AND NOT s.orphan)", m.id)
	if err != nil || !busy {
		return err
	}
	return &CheckError{Findings: []Finding{{Severity: Error, Code: "window", Node: m.Name,
		Text:   fmt.Sprintf("the window of %s cannot be changed while the node has claims", m.window),
		Remedy: "stop the writers that compactor claim list shows, or unset claim.window."}}}
}

// changeWindow gives the members the plan's window. It clears every other window before it sets the
// first, and a node without a window accepts no claim. Two claims therefore never have different
// windows, even if the change is interrupted.
func (in *installer) changeWindow(ctx context.Context, members []*member) error {
	outdated := in.outdated(members)
	for i, m := range outdated {
		err := m.clearWindow(ctx)
		if err == nil {
			continue
		}

		// A writer has arrived since checkWindow. No node has the new window yet, so the old one is safe.
		for _, cleared := range outdated[:i] {
			err = errors.Join(err, cleared.setWindow(ctx, cleared.window))
		}
		return err
	}

	for _, m := range members {
		if m.window == in.Window {
			continue
		}
		if err := m.setWindow(ctx, in.Window); err != nil {
			return err
		}
	}
	return nil
}

// clearWindow makes an idle node reject claims. The table lock excludes a concurrent claim.
func (m *member) clearWindow(ctx context.Context) error {
	return pgx.BeginFunc(ctx, m.conn, func(pgx.Tx) error { //nolint:wrapcheck // The statements name the node.
		if err := m.exec(ctx, "lock the claims", "LOCK bakery.claims IN SHARE MODE"); err != nil {
			return err
		}
		if err := m.checkIdle(ctx); err != nil {
			return err
		}
		return m.exec(ctx, "clear the window", "UPDATE bakery.self SET claim_window = NULL")
	})
}

func (m *member) setWindow(ctx context.Context, window time.Duration) error {
	return m.exec(ctx, "set the window", "UPDATE bakery.self SET claim_window = $1", window)
}
