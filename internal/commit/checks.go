package commit

import (
	"encoding/json"
	"fmt"
	"reflect"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/gc"
	"compactor/internal/outcome"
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
		writtenAt.Format(time.RFC3339), gc.MinOrphanAge, outcome.ErrSkipped)
}

// checkUpdates keeps a bug in Prepared.Stage from committing something unintended. It returns ErrIntegrity if updates
// contains an update that c does not allow, or an update that moves a ref other than branch.
func checkUpdates(updates []table.Update, branch string, c Change) error {
	for _, u := range updates {
		var body struct {
			Ref string `json:"ref-name"`
		}
		if err := decodeAsJSON(u, &body); err != nil {
			return err
		}
		if !c.Allows(u.Action()) {
			return fmt.Errorf("staged commit has the unexpected update %q: %w", u.Action(), outcome.ErrIntegrity)
		}
		if u.Action() == table.UpdateSetSnapshotRef && body.Ref != branch {
			return fmt.Errorf("staged commit moves %s instead of %s: %w", body.Ref, branch, outcome.ErrIntegrity)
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
