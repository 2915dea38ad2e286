package bakery

import (
	"context"
	"fmt"
)

// Change describes one change that [Install] or [Remove] makes to a node, or would make in a dry run.
type Change struct {
	Node string `json:"node"` // The name of the node that is changed.
	Text string `json:"text"` // What is done, such as "create publication bakery".
}

// action is one step of an installation or a removal, together with the description of what it changes. A dry run only
// lists the changes, and a real run also calls run. An action that lists no changes is still run, to reapply a state
// that should already hold or to clean up.
type action struct {
	changes []Change
	run     func(context.Context) error
}

// describe adds a change on node m to the list that a dry run shows for the action. It changes nothing on the node.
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
