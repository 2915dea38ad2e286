package bakery

import (
	"context"
	"fmt"
)

// Change describes one action of Install or Remove.
type Change struct {
	Node string `json:"node"`
	Text string `json:"text"`
}

// action is a part of an installation or a removal. A dry run lists its changes, and a real run also calls run.
// An action without changes only reasserts a state, or cleans up.
type action struct {
	changes []Change
	run     func(context.Context) error
}

func (a *action) describe(m *member, format string, args ...any) {
	a.changes = append(a.changes, Change{Node: m.Name, Text: fmt.Sprintf(format, args...)})
}

func changesOf(actions []action) (changes []Change) {
	for _, a := range actions {
		changes = append(changes, a.changes...)
	}
	return changes
}

// runAll runs actions in order, up to the first error.
func runAll(ctx context.Context, actions []action) error {
	for _, a := range actions {
		if err := a.run(ctx); err != nil {
			return err
		}
	}
	return nil
}
