package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// errOtherTableMetadata means that the catalog or the metadata log points to another table's metadata.
var errOtherTableMetadata = errors.New("it belongs to another table")

// namedRef is a branch or tag as one metadata file records it, with the details that are needed to report its loss.
// _compactor/cleanup.json stores lost refs in this form.
type namedRef struct {
	Name         string        `json:"name"`
	Type         table.RefType `json:"type"`
	SnapshotID   int64         `json:"snapshot-id"`
	ManifestList string        `json:"manifest-list"` // Manifest list of the ref's snapshot.
	MetadataFile string        `json:"metadata-file"` // Metadata file that contains the ref.

	pastMaxAge bool // Its snapshot is older than max-ref-age-ms, so the ref's removal is expected.
}

// awaitsRecovery reports whether the files of the lost ref must still be kept. That ends once tbl has the ref's name or
// snapshot again, or once the snapshot's manifest list is gone.
func (r namedRef) awaitsRecovery(tbl *table.Table, files *store.FS) (bool, error) {
	if tbl.SnapshotByName(r.Name) != nil || tbl.SnapshotByID(r.SnapshotID) != nil {
		return false, nil
	}
	exists, err := files.Exists(r.ManifestList)
	if err != nil {
		return false, fmt.Errorf("check the manifest list of snapshot %d: %w", r.SnapshotID, err)
	}
	return exists, nil
}

// advice tells the operator that the ref was lost, and how to recover or delete its files.
func (r namedRef) advice(ctx context.Context, tbl *table.Table) string {
	return fmt.Sprintf("%s %s was lost because its snapshot %d expired while it was being created, and its files are now unreferenced; "+
		"to recover the data, read the table from %s; to delete the files, run: %s",
		r.Type, r.Name, r.SnapshotID, r.MetadataFile, textfmt.Command(ctx, "orphans", tablename.Of(tbl))+textfmt.Flag("accept-lost-ref", r.Name))
}

// refState holds the branches, tags and snapshot IDs of one metadata file. Comparing the states of consecutive files
// shows whether a commit has dropped a ref together with its snapshot.
type refState struct {
	snapshots []int64
	refs      map[string]namedRef // by name
}

// refState returns the snapshots and refs of v. If the table's maximum ref age is
// invalid, no ref is considered past its maximum age.
func (v *loggedVersion) refState() *refState {
	maxAge, err := MaxRefAge(v.Properties)
	out := &refState{snapshots: history.IDs(v.TableSnapshots()), refs: map[string]namedRef{}}
	for refName, ref := range v.Refs {
		entry := namedRef{Name: refName, Type: ref.SnapshotRefType, SnapshotID: ref.SnapshotID, MetadataFile: v.Path}
		if s := v.byID[ref.SnapshotID]; s != nil {
			entry.ManifestList = s.ManifestList
			entry.pastMaxAge = err == nil && refName != table.MainBranch && time.Now().UnixMilli()-s.TimestampMs > *cmp.Or(ref.MaxRefAgeMs, &maxAge)
		}
		out.refs[refName] = entry
	}
	return out
}

// lacksRefAndSnapshot reports whether the metadata version s has neither a ref with the name of ref, nor the snapshot
// that ref points at. If the previous version had ref, that is the sign of a lost branch or tag.
func (s *refState) lacksRefAndSnapshot(ref namedRef) bool {
	_, has := s.refs[ref.Name]
	return !has && !slices.Contains(s.snapshots, ref.SnapshotID)
}

// lostRefs returns the branches and tags that disappeared together with their snapshot before reaching their maximum
// age, sorted by name. This happens when a ref is created during an expiration and the catalog drops both. The
// snapshot's files are then unreferenced, although a user wanted them kept.
//
// states are consecutive versions of the table, oldest first. A nil state is unknown, and is not compared with its
// neighbors. A ref no longer counts as lost once a later state has its name or its snapshot again, because that shows
// that the loss was noticed.
//
// For example, an expiration of snapshot S1 is planned on version 7. A user tags S1 in version 8. The expiration
// commits version 9, which has neither S1 nor the tag, so the tag is lost. If the user had dropped the tag in a commit
// of its own, S1 would have outlived the tag, and nothing would count as lost.
func lostRefs(states ...*refState) []namedRef {
	lost := map[string]namedRef{}
	var before *refState
	for _, state := range states {
		if state != nil {
			maps.DeleteFunc(lost, func(_ string, ref namedRef) bool { return !state.lacksRefAndSnapshot(ref) })
			if before != nil {
				for _, ref := range before.refs {
					if !ref.pastMaxAge && state.lacksRefAndSnapshot(ref) {
						lost[ref.Name] = ref
					}
				}
			}
		}
		before = state
	}
	return slices.SortedFunc(maps.Values(lost), func(a, b namedRef) int { return strings.Compare(a.Name, b.Name) })
}

// refHistory reads the refs and snapshot IDs of a table's past metadata files, in order to find lost branches and tags.
// Metadata files are immutable, so it reads each file only once.
type refHistory struct {
	byFile      map[string]*refState // by location; nil for a file that is missing or belongs to another table
	concurrency int                  // how many files are read at a time
}

func newRefHistory(concurrency int) refHistory {
	return refHistory{byFile: map[string]*refState{}, concurrency: concurrency}
}

// states returns the refs and snapshot IDs of the metadata file at each of the locations, in the same order. An element
// is nil if the file is missing, or belongs to another table than tbl.
func (h refHistory) states(ctx context.Context, tbl *table.Table, locations []string) ([]*refState, error) {
	states := make([]*refState, len(locations))
	err := parallel.ForEach(ctx, h.concurrency, locations, func(ctx context.Context, i int, location string) error {
		state, known := h.byFile[location]
		if !known {
			version, err := readLoggedVersion(ctx, tbl, location)
			if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errOtherTableMetadata) {
				return nil // Writers may delete old metadata files.
			}
			if err != nil {
				return err
			}
			state = version.refState()
		}
		states[i] = state
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read previous metadata files: %w", err)
	}

	for i, location := range locations {
		h.byFile[location] = states[i]
	}
	return states, nil
}

// checkLostRefs returns ErrSkipped if tbl's metadata log shows a lost branch or tag that can still be recovered. A ref
// counts as lost if one commit has dropped both the ref and its snapshot before the ref's maximum age, as happens when
// it is created during an expiration. Without this check, orphan removal would delete the files of that ref. A ref can
// be recovered while its manifest list exists.
//
// recorded are the lost refs in _compactor/cleanup.json. Any other loss that predates the metadata log is not detected.
// accepted names the refs whose loss the operator has accepted.
func (h refHistory) checkLostRefs(ctx context.Context, tbl *table.Table, files *store.FS, recorded []namedRef, accepted []string) error {
	states, err := h.states(ctx, tbl, append(history.MetadataLog(tbl.Metadata()), tbl.MetadataLocation()))
	if err != nil {
		return fmt.Errorf("check for lost refs of %s: %w", tablename.Of(tbl), err)
	}

	for _, ref := range append(lostRefs(states...), recorded...) {
		if slices.Contains(accepted, ref.Name) {
			continue
		}
		recoverable, err := ref.awaitsRecovery(tbl, files)
		if err != nil {
			return err
		}
		if recoverable {
			return fmt.Errorf("%s: %w", ref.advice(ctx, tbl), outcome.ErrSkipped)
		}
	}
	return nil
}

// errIncompleteHistory means that some metadata versions between two loads of a table are
// unavailable, so a lost ref cannot be ruled out.
var errIncompleteHistory = errors.New("the metadata history is incomplete, so a lost branch or tag cannot be ruled out")

// refsLostBetween returns the branches and tags that an expiration may have dropped by accident: those that disappeared
// together with their snapshot, before their maximum age, and have not come back. base is the version on which the
// expiration was planned, and after is a version that was loaded after its commit.
//
// If no version lies between the two, nobody can have created a ref concurrently, so it returns nil without comparing
// them. The error wraps errIncompleteHistory if the metadata log of after does not reach back to base, or if a version
// is missing or unreadable.
func refsLostBetween(ctx context.Context, base, after *table.Table) ([]namedRef, error) {
	log := history.MetadataLog(after.Metadata())
	baseIndex := slices.IndexFunc(log, func(p string) bool { return tablepath.Canonical(p) == tablepath.Canonical(base.MetadataLocation()) })
	switch {
	case base.MetadataLocation() == after.MetadataLocation():
		return nil, nil
	case baseIndex < 0:
		return nil, fmt.Errorf("metadata file %s is not in the log of %s: %w", base.MetadataLocation(), after.MetadataLocation(), errIncompleteHistory)
	case baseIndex == len(log)-1:
		return nil, nil // There are no intermediate versions.
	}

	states, err := newRefHistory(defaultMetadataReads).states(ctx, after, append(log[baseIndex:], after.MetadataLocation()))
	if err != nil || slices.Contains(states, nil) {
		return nil, errors.Join(errIncompleteHistory, err)
	}
	return lostRefs(states...), nil
}

// MaxRefAge returns the maximum age of branches and tags that the table properties specify, in milliseconds, or
// math.MaxInt64 if there is no limit. An invalid value is an error that wraps ErrSkipped, because the value may have
// been meant to retain a tag.
func MaxRefAge(props iceberg.Properties) (int64, error) {
	// Older versions of iceberg-go set the second key.
	for _, key := range []string{table.MaxRefAgeMsKey, "max-ref-age-ms"} {
		value, ok := props[key]
		if !ok {
			continue
		}
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil || n <= 0 {
			return 0, fmt.Errorf("table property %s=%q is not a number of milliseconds: %w", key, value, outcome.ErrSkipped)
		}
		return n, nil
	}
	return math.MaxInt64, nil
}
