package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
)

// errRetiredKey is why a file is skipped whose key may no longer encrypt, while the table's writers have left that key.
var errRetiredKey = errors.New("the file's encryption key can no longer encrypt, and newer files do not use it; " +
	"to rewrite such files with another key, set s3.sse.type and s3.sse.key in catalog.properties")

// newInputs returns what chooses the encryption for the outputs of files. The newest key wins, so that the outputs follow
// a writer to a new key.
func newInputs(tbl *table.Table, files []snapshot.File) *store.Inputs {
	return store.NewInputs(property.DataDir(tbl.Metadata()), newestFirst(tbl, files))
}

// newestFirst returns the paths of files, starting with the most recently committed.
//
// Format version 1 has no sequence numbers, so the times of the snapshots decide. Of equally new files, the last wins.
func newestFirst(tbl *table.Table, files []snapshot.File) []string {
	committedAt := map[int64]int64{}
	if slices.ContainsFunc(files, func(f snapshot.File) bool { return f.SequenceNumber == 0 }) {
		for _, s := range tbl.Metadata().Snapshots() {
			committedAt[s.SnapshotID] = s.TimestampMs
		}
	}
	timeOf := func(f *snapshot.File) int64 {
		if f.SequenceNumber != 0 || f.Entry == nil {
			return 0
		}
		return committedAt[f.Entry.SnapshotID]
	}

	sorted := make([]*snapshot.File, len(files))
	for i := range files {
		sorted[len(files)-1-i] = &files[i]
	}
	slices.SortStableFunc(sorted, func(a, b *snapshot.File) int {
		return cmp.Or(cmp.Compare(b.SequenceNumber, a.SequenceNumber), cmp.Compare(timeOf(b), timeOf(a)))
	})

	paths := make([]string, len(sorted))
	for i, f := range sorted {
		paths[i] = f.Data.FilePath()
	}
	return paths
}

// reviewEncryption examines the encryption of res after an attempt that has ended with cause, which may be nil. If
// another attempt can do better, it prepares res for that attempt and returns true. Otherwise it returns the error of
// the group.
//
// Each further attempt knows every input, and then either has the right key or lacks the files of one key. So the
// attempts end.
func (res *Result) reviewEncryption(ctx context.Context, tbl *table.Table, cause error) (retries bool, _ error) {
	isWriteDenied := errors.Is(cause, store.ErrKeyDenied) && errors.Is(cause, fs.ErrPermission) // A key that cannot decrypt is an error.
	if cause != nil && !isWriteDenied && !errors.Is(cause, store.ErrEncryptionChanged) {
		return false, cause
	}

	// Only a store.FS chooses the encryption of the outputs, so another FileIO leaves nothing to confirm.
	if files, err := tbl.FS(ctx); err == nil && cause == nil {
		if _, isOwn := files.(*store.FS); !isOwn {
			return false, nil
		}
	}
	storage, err := tableio.Open(ctx, tbl)
	if err != nil {
		return false, cmp.Or(cause, err)
	}

	// A denied key need not be the right one, if the upload has started before all inputs were read.
	confirmErr := res.encryption.Confirm(ctx, storage)
	isWrong := errors.Is(confirmErr, store.ErrEncryptionChanged) || errors.Is(cause, store.ErrEncryptionChanged)
	if !isWrong && (confirmErr != nil || cause == nil) {
		return false, cmp.Or(cause, confirmErr)
	}
	key, withKey, err := res.encryption.Restart(ctx, storage)
	if err != nil {
		return false, errors.Join(cause, err)
	}
	if isWrong {
		return true, nil
	}

	// The operator must act if the table's writers still use the denied key.
	if key == "" || !isRetired(ctx, tbl, storage, key) {
		return false, cause
	}
	hasKey := make(map[string]bool, len(withKey))
	for _, path := range withKey {
		hasKey[path] = true
	}
	var skipped []SkippedFile
	for _, f := range res.Group.Files {
		if hasKey[f.Data.FilePath()] {
			skipped = append(skipped, SkippedFile{File: f.Data, Err: errRetiredKey})
		}
	}
	if len(skipped) == 0 {
		return false, cause
	}
	err = res.skip(skipped)
	return err == nil, err
}

// isRetired reports whether the newest data file of tbl is known to lack key.
func isRetired(ctx context.Context, tbl *table.Table, storage *store.FS, key string) bool {
	newest, err := newestDataFile(ctx, tbl)
	if err != nil {
		return false
	}
	o, err := storage.Describe(newest)
	return err == nil && (o.Protection == nil || o.Protection.Encryption.Key != key)
}

// newestDataFile returns the path of a live data file with the highest sequence number. In format version 1, it is a file
// of the first manifest, which writers put first because it is the newest.
func newestDataFile(ctx context.Context, tbl *table.Table) (path string, _ error) {
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, tbl.CurrentSnapshot())
	if err != nil {
		return "", err
	}

	var mu sync.Mutex
	var sequence int64
	first := len(manifests)
	manifests = slices.DeleteFunc(manifests, func(m iceberg.ManifestFile) bool { return m.ManifestContent() != iceberg.ManifestContentData })
	err = reader.All(ctx, manifests, func(i int, e iceberg.ManifestEntry) {
		mu.Lock()
		defer mu.Unlock()
		if cmp.Or(cmp.Compare(e.SequenceNum(), sequence), cmp.Compare(first, i)) > 0 {
			path, sequence, first = e.DataFile().FilePath(), e.SequenceNum(), i
		}
	})
	if err != nil {
		return "", fmt.Errorf("find the newest data file: %w", err)
	}
	return path, nil
}
