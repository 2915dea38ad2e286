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

// checkWindow determines the window that the mesh will have, and stores it in in.Window and in the report. If the plan
// sets none, that is the window of the active nodes, which must agree, or the default for a new mesh.
//
// It returns a *CheckError if a node whose window would change has a claim, because the holder derives from the old
// window how long it may use its claim.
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

// outdated returns those of members whose window differs from the plan's. It omits a node that has no window, as after
// an interrupted change of the window, because such a node accepts no claims.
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

// changeWindow sets the window of all members to the plan's. It first clears the window on every node that has a
// different one, which makes that node reject claims. Only then does it set the new window. Two claims therefore never
// have different windows, even if the change is interrupted.
//
// If a window cannot be cleared, for example because the node has a claim, changeWindow restores the windows that it
// has cleared and returns the error.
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

// clearWindow removes the node's window, so that the node rejects claims until setWindow is called. It returns a
// *CheckError instead if the node has a claim. It locks the table of claims, so that no claim can start between that
// check and the change.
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
