package manifest

import (
	"context"
	"encoding/json"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/writer"
	"compactor/internal/parallel"
)

// summaryLastUpsert is the summary key in which a snapshot passes on its branch's latest Upsert, as
// JSON. Maintenance removes both the equality deletes and the snapshot that added them.
const summaryLastUpsert = "compactor.last-upsert"

// Upsert is a commit of a writer that uses equality deletes.
type Upsert struct {
	TimestampMs int64  `json:"timestamp-ms"`
	Specs       []int  `json:"spec-ids"` // The partition specs that the writer used.
	Writer      string `json:"-"`        // Flink's operator ID, which survives a restart. Empty for other writers.
}

// HasPrimaryKey reports whether streaming sinks apply updates to a table as equality deletes.
func HasPrimaryKey(meta table.Metadata) bool {
	return len(meta.CurrentSchema().IdentifierFieldIDs) > 0 || meta.Properties().GetBool("write.upsert.enabled", false)
}

// RecentUpserts returns up to limit upserts of the current branch that are not older than sinceMs, newest
// first. If all have expired, it returns the latest that is still known. It reads a manifest list per
// upsert, but nothing if the table has only one partition spec. r must come from NewReader.
func (r Reader) RecentUpserts(ctx context.Context, sinceMs int64, limit int) ([]Upsert, error) {
	var commits []*table.Snapshot
	var oldest *table.Snapshot
	var recorded Upsert
	hasPrimaryKey := HasPrimaryKey(r.meta)
	for s := range history.Ancestry(r.meta, r.meta.CurrentSnapshot()) {
		oldest = s
		if (s.TimestampMs < sinceMs && len(commits) > 0) || len(commits) == limit {
			break
		}
		summary := history.Summary(s).Properties
		if recorded.Specs == nil && summary[summaryLastUpsert] != "" {
			_ = json.Unmarshal([]byte(summary[summaryLastUpsert]), &recorded) // An invalid record is no evidence.
		}

		// A streaming job that writes to a table with a primary key may not have received an update yet.
		mayUpdateLater := hasPrimaryKey && summary.GetInt64("added-data-files", 0) > 0 && writer.Of(s).UpsertsByPrimaryKey
		if addsEqualityDeletes(s) || mayUpdateLater {
			commits = append(commits, s)
		}
	}

	upserts := []Upsert{recorded}
	err := error(nil)
	switch {
	case len(commits) > 0:
		upserts, err = r.describeUpserts(ctx, commits)
	case recorded.Specs == nil && oldest != nil:
		upserts[0], err = r.upsertOfLiveDeletes(ctx, oldest.TimestampMs)
	}
	return slices.DeleteFunc(upserts, func(u Upsert) bool { return len(u.Specs) == 0 || u.TimestampMs < sinceMs }), err
}

// addsEqualityDeletes reports whether a writer added equality deletes in s. A merge of delete files adds none.
func addsEqualityDeletes(s *table.Snapshot) bool {
	added := max(history.Count(s, "added-equality-delete-files"), history.Count(s, "added-equality-deletes"))
	return added > 0 && !history.PreservesRows(s.Summary)
}

// describeUpserts finds the specs of the delete files that each commit added, or else of its data files.
func (r Reader) describeUpserts(ctx context.Context, commits []*table.Snapshot) ([]Upsert, error) {
	r.IgnoreMissing = true // A snapshot may have just expired.
	upserts := make([]Upsert, len(commits))
	onlySpec := len(r.meta.PartitionSpecs()) == 1
	return upserts, parallel.ForEach(ctx, maxListsInMemory, commits, func(_ context.Context, i int, s *table.Snapshot) error {
		u := &upserts[i]
		u.TimestampMs = s.TimestampMs
		u.Writer = history.Summary(s).Properties[writer.FlinkOperatorKey]
		if onlySpec {
			u.Specs = []int{r.meta.DefaultPartitionSpec()}
			return nil
		}

		manifests, err := r.List(*s)
		for _, m := range manifests {
			if m.SnapshotID() == s.SnapshotID && m.HasAddedFiles() && HasDeletes(m) == addsEqualityDeletes(s) {
				u.addSpec(m.PartitionSpecID())
			}
		}
		return err
	})
}

// maxListsInMemory is low because a snapshot does not record the size of its manifest list.
const maxListsInMemory = 8

func (u *Upsert) addSpec(id int32) {
	if i, found := slices.BinarySearch(u.Specs, int(id)); !found {
		u.Specs = slices.Insert(u.Specs, i, int(id))
	}
}

// upsertOfLiveDeletes describes the newest live equality deletes, for a history that does not show them.
// If their snapshot has expired, they date from no later than oldestMs.
func (r Reader) upsertOfLiveDeletes(ctx context.Context, oldestMs int64) (Upsert, error) {
	head := r.meta.CurrentSnapshot()
	u := Upsert{TimestampMs: oldestMs}
	switch total := history.Summary(head).Properties.GetInt64("total-equality-deletes", -1); {
	case total == 0 || (total < 0 && len(r.meta.PartitionSpecs()) == 1) || r.meta.Version() == 1:
		return u, nil
	case len(r.meta.PartitionSpecs()) == 1:
		u.Specs = []int{r.meta.DefaultPartitionSpec()}
		return u, nil
	}

	manifests, err := r.List(*head)
	if err != nil {
		return u, err
	}
	manifests = slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool { return m.ManifestContent() != iceberg.ManifestContentDeletes })

	var mu sync.Mutex
	var newest int64
	reader := r.PathsOnly()
	// A repair may be about to correct or drop the manifest.
	reader.IgnoreCounts = true
	reader.IgnoreMissing = true
	err = reader.All(ctx, manifests, func(i int, e iceberg.ManifestEntry) {
		mu.Lock()
		defer mu.Unlock()
		if e.DataFile().ContentType() != iceberg.EntryContentEqDeletes || e.SequenceNum() < newest {
			return
		}
		if e.SequenceNum() > newest {
			newest = e.SequenceNum()
			u = Upsert{TimestampMs: oldestMs}
			if s := r.meta.SnapshotByID(e.SnapshotID()); s != nil {
				u.TimestampMs = s.TimestampMs
			}
		}
		u.addSpec(manifests[i].PartitionSpecID())
	})
	return u, err
}

// recordLastUpsert adds summaryLastUpsert to the summary of the commit's snapshot.
func (c *Commit) recordLastUpsert(ctx context.Context, summary iceberg.Properties) error {
	if !slices.ContainsFunc(c.meta.PartitionSpecs(), func(spec iceberg.PartitionSpec) bool { return !spec.IsUnpartitioned() }) {
		return nil // Unpartitioned equality deletes apply to the files of every spec.
	}
	upserts, err := c.reader.RecentUpserts(ctx, 0, 1)
	if len(upserts) > 0 {
		encoded, _ := json.Marshal(upserts[0]) // Encoding numbers cannot fail.
		summary[summaryLastUpsert] = string(encoded)
	}
	return err
}
