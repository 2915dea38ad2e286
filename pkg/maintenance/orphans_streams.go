package maintenance

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/twmb/avro/ocf"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/result"
	"compactor/internal/store"
)

var (
	// flinkManifestName matches JOB-OPERATOR-SUBTASK-ATTEMPT-CHECKPOINT-COUNT.avro, the manifest in
	// which a Flink sink lists a checkpoint's files until it commits them. Old sinks omit the
	// operator, and the dynamic sink adds a suffix.
	flinkManifestName = regexp.MustCompile(`^([0-9a-f]{32})-(?:([0-9a-f]{32})-)?\d{5,}-\d+-(\d+)-\d{5,}(?:-.+)?\.avro$`)

	// connectFileName matches 00001-MILLISECONDS-UUID-COUNT.FORMAT, a data file of the Kafka Connect sink.
	connectFileName = regexp.MustCompile(`^00001-\d{13}-[0-9a-f-]{36}-\d{5,}\.\w+$`)
)

// connectCommitLag is how long after a file was written a Kafka Connect commit may still omit it.
// It covers files that roll over early in a commit interval, partial commits and clock skew.
const connectCommitLag = 24 * time.Hour

// pendingCommits finds the unreferenced files that a streaming writer will commit when it is
// restored. Neither Flink nor Kafka Connect checks that these files still exist.
type pendingCommits struct {
	tbl                *table.Table
	maxAge             time.Duration
	flinkCheckpoints   map[streamID]int64 // Last committed checkpoint of each Flink writer.
	connectCommittedAt time.Time          // Every connector has committed at or after this time. Zero without connectors.
	manifests          []string           // Manifests of uncommitted Flink checkpoints.
	files              map[pathHash]bool
}

func newPendingCommits(tbl *table.Table, maxAge time.Duration) *pendingCommits {
	p := &pendingCommits{tbl: tbl, maxAge: cmp.Or(maxAge, DefaultStreamMaxAge), flinkCheckpoints: map[streamID]int64{}, files: map[pathHash]bool{}}

	// File names do not include the branch, so the branch that is furthest behind decides.
	for _, h := range branchHistories(tbl.Metadata()) {
		for _, w := range h.writers {
			switch w.engine {
			case result.StreamFlink:
				if known, ok := p.flinkCheckpoints[w.streamID]; !ok || w.checkpoint() < known {
					p.flinkCheckpoints[w.streamID] = w.checkpoint()
				}
			case result.StreamConnect:
				if committed := time.UnixMilli(w.last.TimestampMs); p.connectCommittedAt.IsZero() || committed.Before(p.connectCommittedAt) {
					p.connectCommittedAt = committed
				}
			}
		}
	}
	return p
}

// observe must be called for every unreferenced object, including objects too young to delete:
// a manifest is younger than the files that it lists.
func (p *pendingCommits) observe(o store.Object) {
	abandoned := !o.ModTime.IsZero() && o.ListedAt.Sub(o.ModTime) > p.maxAge
	if p.maxAge < 0 || abandoned {
		return
	}

	switch base := path.Base(o.Path); {
	case p.isUncommittedManifest(base):
		p.manifests = append(p.manifests, o.Path)
		p.files[parsePath(o.Path).hash()] = true
	case connectFileName.MatchString(base) && p.connectCommittedAt.Before(o.ModTime.Add(connectCommitLag)):
		// Kafka Connect lists its pending files in a Kafka topic, so only name and time are available.
		p.files[parsePath(o.Path).hash()] = true
	}
}

func (p *pendingCommits) isUncommittedManifest(base string) bool {
	match := flinkManifestName.FindStringSubmatch(base)
	if match == nil {
		return false
	}

	committed, ok := p.flinkCheckpoints[streamID{engine: result.StreamFlink, name: match[1], operator: match[2]}]
	checkpoint, err := strconv.ParseInt(match[3], 10, 64)
	return !ok || err != nil || checkpoint > committed
}

// listOutside observes Flink's manifest directory if the listing of roots did not cover it.
func (p *pendingCommits) listOutside(ctx context.Context, files *store.FS, roots []string) error {
	dir := p.tbl.Properties()["flink.manifests.location"]
	if mayUseFlink := len(p.flinkCheckpoints) > 0 || p.tbl.CurrentSnapshot() == nil; dir == "" && mayUseFlink {
		dir = p.tbl.Properties()[table.WriteMetadataPathKey]
	}
	if dir == "" || p.maxAge < 0 || isUnderAny(dir, roots) {
		return nil
	}

	for o, err := range files.List(ctx, dir) {
		if err != nil {
			return fmt.Errorf("list %s: %w", dir, err)
		}
		p.observe(o)
	}
	return nil
}

// resolve adds the data and delete files of the uncommitted Flink checkpoints.
func (p *pendingCommits) resolve(ctx context.Context, files *store.FS, roots []string) error {
	if err := p.listOutside(ctx, files, roots); err != nil {
		return err
	}

	var mu sync.Mutex
	return manifest.ForEach(ctx, p.manifests, func(_ context.Context, _ int, location string) error {
		data, err := files.ReadFile(location)
		if errors.Is(err, fs.ErrNotExist) {
			// Flink committed the checkpoint after the listing. The check under the claim will see its files.
			return nil
		}
		if err != nil {
			return err
		}

		// A manifest that ends early was never closed, so no completed checkpoint refers to it.
		paths, err := flinkManifestPaths(data)
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return fmt.Errorf("manifest %s: %w", location, err)
		}

		mu.Lock()
		defer mu.Unlock()
		for _, file := range paths {
			p.files[parsePath(file).hash()] = true
		}
		return nil
	})
}

// flinkManifestPaths returns the files in a manifest. It decodes the Avro file directly, because
// manifest.Reader needs the entry of a manifest list, which exists only in Flink's state.
func flinkManifestPaths(data []byte) (paths []string, err error) {
	in, err := ocf.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, fmt.Errorf("read header: %w", err)
	}
	defer func() { err = errors.Join(err, in.Close()) }()

	for {
		var entry map[string]any
		if err := in.Decode(&entry); errors.Is(err, io.EOF) {
			return paths, nil
		} else if err != nil {
			return paths, fmt.Errorf("read entry: %w", err)
		}

		file, _ := entry["data_file"].(map[string]any)
		location, ok := file["file_path"].(string)
		if !ok {
			return paths, errors.New("entry has no file_path")
		}
		paths = append(paths, location)
	}
}

// keepPending removes the files of pending commits from the list of orphans.
func (s *orphanSweep) keepPending(ctx context.Context, files *store.FS, pending *pendingCommits) error {
	if s.orphans.count == 0 {
		return nil
	}
	if err := pending.resolve(ctx, files, s.rep.Orphans.Roots); err != nil {
		return fmt.Errorf("find the files that Flink has checkpointed but not committed: %w; nothing was deleted; %s", err, streamOverrideHint)
	}

	if len(pending.files) > 0 {
		s.rep.Orphans.Kept.Uncommitted = s.orphans.removeFunc(func(f result.OrphanFile) bool { return pending.files[parsePath(f.Path).hash()] })
	}
	return nil
}
