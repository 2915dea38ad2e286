package commit

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/gc"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/textfmt"
)

// CheckFileAge returns ErrSkipped if uncommitted files that were written at writtenAt are too old to be committed.
// Orphan removal may delete such files after gc.MinOrphanAge, while the claim is free or this process is paused. The
// commit would then reference missing files.
//
// The age should come from the wall clock, which keeps running while the machine is suspended. Pass a time without a
// monotonic reading.
func CheckFileAge(writtenAt time.Time) error {
	if time.Since(writtenAt) <= gc.MinOrphanAge {
		return nil
	}
	return fmt.Errorf("uncommitted files written at %s are older than %s and may have been removed as orphans; run the command again: %w",
		textfmt.Time(writtenAt), gc.MinOrphanAge, outcome.ErrSkipped)
}

// checkRequest keeps a bug in Prepared.Stage from committing something unintended. It returns ErrIntegrity unless req
// has only the updates that its change allows, and asserts that every branch that it may move is at the loaded head.
// Only a commit to main may move other branches: its followers, and those in permitted.
func checkRequest(req Request, permitted ...string) error {
	branches := []string{branchview.Name(req.base)}
	if branches[0] == table.MainBranch {
		branches = slices.Concat(branches, permitted, history.Followers(req.base.Metadata()), history.RollbackFollowers(req.base.Metadata()))
	}
	if err := checkUpdates(req.staged.Updates, branches, req.change); err != nil {
		return err
	}

	for _, branch := range append(req.followers(), branches[0]) {
		if err := checkAssertsHead(req.staged.Requirements, branch, history.Head(req.base)); err != nil {
			return err
		}
	}
	return nil
}

// checkUpdates returns ErrIntegrity if updates contains an update that c does not allow, or an update that moves a ref
// other than branches.
func checkUpdates(updates []table.Update, branches []string, c Change) error {
	for _, u := range updates {
		if !c.Allows(u.Action()) {
			return fmt.Errorf("staged commit has the unexpected update %q: %w", u.Action(), outcome.ErrIntegrity)
		}
		if u.Action() == table.UpdateSetSnapshotRef && !slices.Contains(branches, movedRef(u)) {
			return fmt.Errorf("staged commit moves %s instead of %s: %w", movedRef(u), branches[0], outcome.ErrIntegrity)
		}
	}
	return nil
}

// checkAssertsHead verifies that a request is a compare-and-swap, so that it cannot overwrite a concurrent commit. It
// returns ErrIntegrity unless reqs assert that branch still points to head, the snapshot that was loaded under the
// claim. A nil head means that the table has no snapshot.
func checkAssertsHead(reqs []table.Requirement, branch string, head *int64) error {
	for _, r := range reqs {
		var body struct {
			Type       string `json:"type"`
			Ref        string `json:"ref"`
			SnapshotID *int64 `json:"snapshot-id"`
		}
		if err := decodeAsJSON(r, &body); err != nil {
			return err
		}
		if body.Type != "assert-ref-snapshot-id" || body.Ref != branch {
			continue
		}

		if reflect.DeepEqual(head, body.SnapshotID) {
			return nil
		}
		return fmt.Errorf("staged commit asserts a parent other than the snapshot loaded under the claim: %w", outcome.ErrIntegrity)
	}
	return fmt.Errorf("staged commit does not assert the head of %s: %w", branch, outcome.ErrIntegrity)
}

// decodeAsJSON encodes part, an update or a requirement of a commit request, as JSON and decodes the JSON into the
// value that into points to. The caller thereby sees the same fields as the catalog will.
func decodeAsJSON(part, into any) error {
	raw, err := json.Marshal(part)
	if err != nil {
		return fmt.Errorf("encode part of the commit: %w", err)
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("decode part of the commit: %w", err)
	}
	return nil
}
