package inspect

import (
	"sync"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
)

// liveData tells from the entries of a snapshot which of its delete files are dangling: they apply to no live data file.
// Add all data files before the first question. A nil liveData ignores them. It is safe for concurrent use.
type liveData struct {
	mu    sync.Mutex
	paths map[manifest.PathHash]struct{}
	// oldest has the lowest data sequence number of each partition by its hash, and under wholeTable that of all.
	oldest map[uint64]int64
}

const wholeTable = 0

func newLiveData() *liveData {
	return &liveData{paths: map[manifest.PathHash]struct{}{}, oldest: map[uint64]int64{}}
}

func (l *liveData) add(keys *partition.Keys, e iceberg.ManifestEntry) {
	df := e.DataFile()
	if l == nil || manifest.IsAnchor(df) {
		return
	}
	path, scope := manifest.HashPath(df.FilePath()), keys.Hash(df)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.paths[path] = struct{}{}
	for _, key := range []uint64{scope, wholeTable} {
		if oldest, isKnown := l.oldest[key]; !isKnown || e.SequenceNum() < oldest {
			l.oldest[key] = e.SequenceNum()
		}
	}
}

// isDangling needs the bounds of the delete file. It is false for a file whose contents alone would show that.
func (l *liveData) isDangling(keys *partition.Keys, e iceberg.ManifestEntry) bool {
	df := e.DataFile()
	if target := deletefile.LikelyTarget(df); target != "" {
		_, isLive := l.paths[manifest.HashPath(target)]
		return !isLive
	}

	// Position deletes also apply to the data files of their own commit.
	scope, newest := keys.Hash(df), e.SequenceNum()
	if df.ContentType() == iceberg.EntryContentEqDeletes {
		newest--
		if keys.Spec.IsUnpartitioned() {
			scope = wholeTable
		}
	}
	oldest, hasData := l.oldest[scope]
	return !hasData || oldest > newest
}
