package gc

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/gc/streams"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
	"compactor/internal/textfmt"
)

// listing lists a table's directories for orphan removal, and compares each object with the table's references. It
// collects the candidates, which are the unreferenced files that are old enough to be orphans. It also collects the
// signs of other tables in those directories.
type listing struct {
	roots []string    // Directories to list.
	refs  *references // The files that the table references.
	// minAge is the age that an unreferenced file must have to be an orphan, by the object store's clock.
	minAge time.Duration
	// cutoff, if not zero, also requires that an orphan was last modified before this time.
	cutoff time.Time
	// memoryLimit is how many bytes the list of possible orphans may use before the listing fails. 0 means no limit.
	memoryLimit int64
	// partitionPrefixes are the prefixes of partition directories that only look hidden, such as "_day=". Files under
	// them can still be orphans.
	partitionPrefixes []string
	// trashDir is the table's trash directory, with a trailing slash. Its objects do not count as listed files.
	trashDir string
	rep      *result.Orphans      // Receives the counts.
	pending  *streams.Uncommitted // Finds the files that streaming writers may still commit.
	// expiring holds, in a dry run, the files that the preceding expiration would have deleted. They are not reported
	// as orphans.
	expiring result.PathHashes
	usage    *usageTally // Nil unless storage usage is measured.

	candidates fileQueue // Unreferenced files that are old enough to be orphans.
	// recent holds the unreferenced files that are too young to be orphans, for the report of Orphans.Measure. It is
	// incomplete if they exceed half of memoryLimit.
	recent fileQueue
	// archived marks the candidates that are in an archive storage class, and so cannot be copied to the trash.
	archived        map[tablepath.Hash]bool
	largestMetadata int64 // Estimated uncompressed size of the largest metadata file.
	perRoot         []int // Number of listed objects per root.
	// referencedLoose has the tablepath.LooseHash of each referenced file, sorted. That hash also matches other
	// spellings of the file's path.
	referencedLoose []uint64
	// aliases has the hashes in referencedLoose that also match a listed object whose exact path is not referenced.
	// Such an object may be a live file under another spelling.
	aliases         map[uint64]struct{}
	metadata        map[string][]store.Object // Unreferenced metadata files, by directory.
	otherFormats    map[string]string         // Format name, by location of a table that is not an Iceberg table.
	versionHintDirs []string                  // Directories that have a version hint.
}

// metadataCompressionRatio is the factor by which a compressed metadata file is assumed to grow when it is read. The
// estimate is high, because it serves to limit memory.
const metadataCompressionRatio = 30

// observeMetadataSize raises l.largestMetadata to the estimated uncompressed size of the metadata file o, if that is
// larger.
func (l *listing) observeMetadataSize(o store.Object) {
	size := o.Size
	if metadatafile.MayBeCompressed(o.Path) {
		size *= metadataCompressionRatio
	}
	l.largestMetadata = max(l.largestMetadata, size)
}

// defaultMetadataReads is how many metadata files of unknown size are read concurrently. Each can
// have tens of megabytes.
const defaultMetadataReads = 4

// metadataReads returns how many metadata files can be read concurrently within l.memoryLimit, from 1 to
// parallel.Requests. Each read is assumed to need four times the uncompressed size of the largest listed metadata file.
// For example, a limit of 256 MiB and a largest file of 16 MiB allow 4 reads. Without a limit or a listed metadata
// file, the result is defaultMetadataReads.
func (l *listing) metadataReads() int {
	if l.largestMetadata <= 0 || l.memoryLimit == 0 {
		return defaultMetadataReads
	}

	const copies = 4 // the response, the document, its decoded form and garbage
	return int(max(1, min(l.memoryLimit/copies/l.largestMetadata, parallel.Requests)))
}

// list lists each of the directories in l.roots once, and counts the objects in the report. It keeps in memory only the
// objects that the table does not reference. It ignores the trash, except to measure storage usage.
func (l *listing) list(ctx context.Context, files *store.FS) error {
	l.metadata = map[string][]store.Object{}
	l.otherFormats = map[string]string{}
	l.archived = map[tablepath.Hash]bool{}
	l.aliases = map[uint64]struct{}{}

	// Prepare to recognize an object that the table references under another spelling of its path.
	l.referencedLoose = make([]uint64, 0, len(l.refs.files))
	for _, ref := range l.refs.files {
		l.referencedLoose = append(l.referencedLoose, ref.looseHash)
	}
	slices.Sort(l.referencedLoose)

	// The first root is the table's location, which contains the trash.
	_, trashKey := store.SplitLocation(l.trashDir)
	l.perRoot = make([]int, len(l.roots))
	for i, root := range l.roots {
		for o, err := range files.List(ctx, root) {
			if err != nil {
				return fmt.Errorf("list %s: %w", root, err)
			}
			_, key := store.SplitLocation(o.Path)
			isTrash := i == 0 && l.trashDir != "" && strings.HasPrefix(key, trashKey)
			if l.usage != nil {
				l.usage.add(l, o, isTrash)
			}
			if isTrash {
				continue
			}
			l.perRoot[i]++
			l.rep.Listed++
			l.rep.ListedBytes += o.Size
			if metadatafile.IsName(o.Path) {
				l.observeMetadataSize(o)
			}
			if err := l.classify(root, o); err != nil {
				return err
			}
		}
	}
	return nil
}

// classify decides by its path and age whether the object o, which was listed under root, may be an orphan. It adds o
// to l.candidates unless:
//
//   - the table references it, or the dry run of the preceding expiration has already reported it;
//   - it is a version hint or a metadata file (Orphans.planVersions adds the obsolete metadata files later);
//   - its name or a parent directory is hidden, that is, starts with "_" or ".";
//   - the object store does not report its age; or
//   - it is younger than the minimum age, by the object store's clock.
//
// It returns ErrSkipped if the candidates exceed the memory limit.
func (l *listing) classify(root string, o store.Object) error {
	p := tablepath.Parse(o.Path)
	referenced := l.refs.markListed(p.Hash())
	if referenced {
		l.rep.Referenced++
		return nil
	}

	// An unreferenced object of any age can show that other files must stay. It may be a streaming writer's manifest,
	// the log of another table format, or a live file under another spelling.
	l.pending.Observe(o)
	if dir, format := ownership.ParseOtherFormatPath(o.Path); format != "" {
		l.otherFormats[dir] = format
	}
	for _, h := range p.LooseHashes() {
		if _, matches := slices.BinarySearch(l.referencedLoose, h); matches {
			l.aliases[h] = struct{}{}
		}
	}

	relative := strings.Trim(strings.TrimPrefix(o.Path, root), "/")
	base := relative[strings.LastIndexByte(relative, '/')+1:]
	switch {
	case l.isExpiring(o):
	case metadatafile.IsName(base):
		l.metadata[tablepath.Parent(o.Path)] = append(l.metadata[tablepath.Parent(o.Path)], o)
		l.rep.Kept.Metadata++
	case isVersionHint(base):
		if base == ownership.VersionHintFile {
			l.versionHintDirs = append(l.versionHintDirs, tablepath.Parent(o.Path))
		}
		l.rep.Kept.Metadata++
	case strings.HasSuffix(o.Path, "/"), l.isHidden(relative):
		l.rep.Kept.Hidden++
	case !o.HasAge():
		l.rep.Kept.UnknownAge++
	case !l.isOld(o):
		l.rep.Kept.TooRecent++
		if l.memoryLimit == 0 || l.recent.size < l.memoryLimit/2 {
			l.recent.add(orphanFile(o))
		}
	default:
		l.candidates.add(orphanFile(o))
		if o.IsArchived {
			l.archived[p.Hash()] = true
		}
		if l.memoryLimit > 0 && l.candidates.size > l.memoryLimit {
			return fmt.Errorf("more than %d files look like orphans, which exceeds the memory budget; "+
				"at least %s are needed: %w", l.candidates.count, textfmt.Bytes(candidateMemoryDivisor*l.candidates.size), outcome.ErrSkipped)
		}
	}
	return nil
}

// isExpiring reports whether, in a dry run, the preceding expiration has already reported o among its deletes. Such a
// file is not reported again as an orphan.
func (l *listing) isExpiring(o store.Object) bool {
	return len(l.expiring) > 0 && l.expiring[candidateKey(o.Path)]
}

// isVersionHint reports whether name is the file name of Hadoop's version hint, or one of its temporary names.
func isVersionHint(name string) bool { return strings.HasPrefix(name, "version-hint") }

// isOld reports whether an object has reached the minimum age for an orphan.
func (l *listing) isOld(o store.Object) bool {
	beforeCutoff := l.cutoff.IsZero() || o.ModTime.Before(l.cutoff)
	return o.HasAge() && o.ListedAt.Sub(o.ModTime) >= l.minAge && beforeCutoff
}

func orphanFile(o store.Object) result.OrphanFile {
	return result.OrphanFile{Path: o.Path, Bytes: o.Size, Modified: o.ModTime.UTC()}
}

// isHidden reports whether orphan removal ignores a file because its name, or that of a parent directory, starts with
// "_" or ".". relative is the file's path within the listed directory. The directories of partition fields with such
// names do not count as hidden.
func (l *listing) isHidden(relative string) bool {
	for part := range strings.SplitSeq(relative, "/") {
		if part == "" || (part[0] != '_' && part[0] != '.') {
			continue
		}
		if !slices.ContainsFunc(l.partitionPrefixes, func(f string) bool { return strings.HasPrefix(part, f) }) {
			return true
		}
	}
	return false
}

// hiddenPartitionPrefixes returns the prefixes of partition directories that look hidden, such as
// "_day=" for a partition field named _day.
func hiddenPartitionPrefixes(meta table.Metadata) []string {
	var out []string
	for _, spec := range meta.PartitionSpecs() {
		for _, f := range spec.Fields() {
			if f.Name != "" && (f.Name[0] == '_' || f.Name[0] == '.') {
				out = append(out, f.Name+"=", url.QueryEscape(f.Name)+"=")
			}
		}
	}
	return out
}

// orphans returns the old, unreferenced files that the finished listing has found, without those that may be in use. It
// drops the files under otherTrees, which are the directories of other tables.
//
// It also drops a file whose path may be another spelling of a referenced file that was not listed, such as
// data/a.parquet for data//a.parquet. If the two paths name different object stores, it returns ErrSkipped instead. It
// also returns ErrSkipped if the listing has none of the live files that it should have.
func (l *listing) orphans(otherTrees []string) (*fileQueue, error) {
	// If no live file was recognized, the listing and the metadata disagree about paths, and every live file would look
	// like an orphan.
	missing, live, found := l.refs.missing(l.aliases)
	if live > 0 && found == 0 {
		return nil, fmt.Errorf("none of the %d live files of the table was found in the listing of %s: "+
			"the location is wrong or spells paths differently: %w", live, strings.Join(l.roots, ", "), outcome.ErrSkipped)
	}

	if len(otherTrees) == 0 && len(missing) == 0 {
		return &l.candidates, nil
	}

	var storeMismatches int
	var examples []string
	l.candidates.removeFunc(func(c result.OrphanFile) bool {
		p := tablepath.Parse(c.Path)
		switch referencedStore, isAlias := lookupLoose(missing, p); {
		case tablepath.IsUnderAny(c.Path, otherTrees):
			l.rep.Kept.OtherTables++
		case !isAlias:
			return false
		case referencedStore == p.Store:
			l.rep.Kept.AmbiguousPaths++
		default:
			storeMismatches++
			if len(examples) < maxFailuresShown {
				examples = append(examples, fmt.Sprintf("%s (referenced in %s)", c.Path, referencedStore))
			}
		}
		return true
	})
	if storeMismatches > 0 {
		return nil, fmt.Errorf("%s may be live under another name of the object store, so nothing was deleted: %s: %w",
			textfmt.Count(storeMismatches, "file"), strings.Join(examples, ", "), outcome.ErrSkipped)
	}
	return &l.candidates, nil
}

// lookupLoose looks up p in a map whose keys are results of tablepath.LooseHash. That hash ignores the object store,
// URL escapes and extra slashes, so lookupLoose also finds a path that differs from p only in these.
func lookupLoose[V any](set map[uint64]V, p tablepath.Path) (V, bool) {
	for _, h := range p.LooseHashes() {
		if v, ok := set[h]; ok {
			return v, true
		}
	}
	var zero V
	return zero, false
}
