package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"

	iceio "github.com/apache/iceberg-go/io"
	"golang.org/x/sync/semaphore"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/audit"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
	"compactor/internal/store/tableio"
)

const (
	// maxWholeFetchBytes is the size up to which an input file is downloaded whole. A larger file is read one row group
	// at a time.
	maxWholeFetchBytes = 8 << 20
	// prefetchFiles is the most input files of a group that are fetched before their rows are needed.
	prefetchFiles = 16
	// fetchConcurrency is how many input files of a group are opened and parsed at once. It can be low, because the
	// read-ahead cache has usually downloaded the small files by then.
	fetchConcurrency = 8
	// fetchCopies is how many copies of a small file are in memory while it is downloaded: ours and the storage
	// client's.
	fetchCopies = 2
)

// inputRowGroup is a row group of an input file, on its way from the inputReader to the groupWriter. When it arrives,
// it is either in memory or prepared for a server-side copy.
type inputRowGroup struct {
	splice.RowGroup
	input *inputFile
	// cost is the memory in bytes that the reader has reserved for this row group. The receiver must release it from
	// inputReader.memory once the rows are processed, or reading stalls.
	cost int64
	// loadedHash is the hash of the loaded bytes before the writer has seen them.
	loadedHash uint64
	handover   *handover // set once the row group is loaded
}

// inputFile is an input file that stays open until it has been downloaded whole, or until its last row group has been
// passed on.
type inputFile struct {
	source iceio.File // nil once it is closed
	// hasher returns the file as package audit reads it.
	hasher func() (*audit.Hasher, error)
}

// inputReader reads the input files of a group before their rows are needed, within a memory budget, and delivers their
// row groups in order. A small file is downloaded whole. A large file, above maxWholeFetchBytes, is loaded one row
// group at a time, except for the row groups that the object store copies server-side.
type inputReader struct {
	storage iceio.IO
	files   *datafile.Reader
	// ranges reads the tails of files, and tells whether the object store can copy between two paths. It is nil if the
	// store supports neither tail reads nor server-side copies.
	ranges tableio.Ranges
	// copyOptions are the writer options of the outputs, which a row group must satisfy to be copied server-side. If it
	// is nil, all row groups are downloaded.
	copyOptions *splice.Options
	limits      groupMemory
	rowGroups   rowGroupLimits
	// memory limits the total bytes of the inputs that are loaded and not yet processed.
	memory *parallel.Semaphore
	// isTooCoarse reports whether an input row group is so large that it must be divided for the output files to have
	// similar sizes. Such a row group is never copied server-side.
	isTooCoarse func(splice.RowGroup) bool
	deleted     map[string]*deletefile.Bitmap // rows to omit, by input path
	// untrusted has the paths of the inputs whose pages and statistics must not be moved or copied.
	untrusted map[string]bool
	hasher    *inputHasher

	// copyTarget is a sample output path, with which the reader asks whether the object store can copy from an input.
	copyTarget string
	// needsIndexes reports whether so much of the input has page indexes that the outputs must have them too. A row
	// group without page indexes is then not copied server-side. The result is computed once.
	needsIndexes func() (bool, error)

	// The next three fields are set before the first row group is sent.

	// inputs are the data files of the group.
	inputs []snapshot.File
	// columns is the Parquet schema with which the first input is read, and therefore that of the outputs.
	columns *schema.Schema
	// shared has, for each column, the encodings that all inputs use although not every reader supports them, such as
	// DELTA_BYTE_ARRAY. The outputs may keep those encodings.
	shared splice.Encodings

	// splicedRows and splicedBytes total the row groups that were downloaded since the last server-side copy. If they
	// are too few for an output row group, the next row group may be downloaded too, to be merged with them.
	splicedRows, splicedBytes int64

	mu sync.Mutex
	// notCopied counts, by reason, how often a server-side copy was ruled out. It becomes Result.NotCopied.
	notCopied map[string]int
	// largestFooter estimates the bytes of the largest parsed footer so far, which limits how many files are open at
	// once. It is 0 until a file has been opened.
	largestFooter int64
}

func newInputReader(storage *tableio.Storage, files *datafile.Reader, share *resourceShare) *inputReader {
	return &inputReader{storage: storage, files: files, ranges: storage.Ranges(), limits: share.base, memory: share.inputs}
}

// fetchResult holds the row groups of a fetched file, or an error.
type fetchResult struct {
	rowGroups []inputRowGroup
	err       error
}

// close closes the fetched file. If there are no row groups, inputReader.open has closed the file already.
func (f fetchResult) close() error {
	if len(f.rowGroups) == 0 {
		return nil
	}
	return f.rowGroups[0].input.close()
}

// pendingFetch is an input file that is being opened in the background. Several files are opened at once and finish in
// any order, so a queue of pendingFetch values keeps them in order.
type pendingFetch struct {
	result   chan fetchResult
	consumed chan struct{} // closed once its row groups are consumed
}

// pendingLoad is an element of the queue that keeps row groups in order while they are loaded concurrently. It is
// either a row group that is being loaded, or the marker that follows the last row group of a file.
type pendingLoad struct {
	loaded  chan inputRowGroup // closed without a value if loading fails
	endFile func() error       // set only in a marker; closes the file
}

// run reads files and sends their row groups to out, in order and without their deleted rows. It closes out when it
// returns. The receiver must release each row group's memory, its field cost, from r.memory. Otherwise reading stalls.
func (r *inputReader) run(ctx context.Context, files []snapshot.File, out chan<- inputRowGroup) error {
	defer close(out)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// Start two stages that work ahead of the loop below: fetchAll opens files, and loadAll loads their row groups.
	queue := make(chan pendingFetch, prefetchFiles)
	r.inputs = files
	r.needsIndexes = sync.OnceValues(func() (bool, error) { return r.hasIndexedInputs(ctx, files) })
	go r.fetchAll(ctx, files, queue)
	loads := make(chan pendingLoad, 2*fetchConcurrency) // A file with one row group has two entries.
	go r.loadAll(ctx, cancel, queue, loads)

	// Even after an error, every load is awaited and every file is closed.
	for next := range loads {
		if next.endFile != nil {
			if err := next.endFile(); err != nil {
				cancel(err)
			}
		} else if rg := <-next.loaded; ctx.Err() == nil {
			select {
			case out <- rg:
			case <-ctx.Done():
			}
		}
	}
	return context.Cause(ctx)
}

// fetchAll is the first stage of reading a group. It opens files, several at once, downloads the small ones, and sends
// each to queue in order. It waits whenever memory or the limit on open files is exhausted, and closes queue at the end
// or when ctx is canceled.
func (r *inputReader) fetchAll(ctx context.Context, files []snapshot.File, queue chan<- pendingFetch) {
	defer close(queue)
	fetchers := semaphore.NewWeighted(fetchConcurrency)
	var large chan struct{}   // closed once the row groups of the last large file are consumed
	var ahead []chan struct{} // the consumed channels of the files that may still be open
	for _, f := range files {
		// Limit the open files, whose parsed footers are not charged to r.memory.
		for ; len(ahead) >= r.filesAhead(); ahead = ahead[1:] {
			if parallel.Await(ctx, ahead[0]) != nil {
				return
			}
		}

		// Acquire memory in file order. Otherwise a later file could hold memory that an earlier
		// file is waiting for, and deadlock.
		cost := r.fetchCost(f)
		if cost > 0 && large != nil {
			// A large file acquires memory per row group, so wait until it has finished.
			if parallel.Await(ctx, large) != nil {
				return
			}
			large = nil
		}
		if r.memory.Acquire(ctx, fetchCopies*cost) != nil || fetchers.Acquire(ctx, 1) != nil {
			return
		}

		next := pendingFetch{make(chan fetchResult, 1), make(chan struct{})}
		go func() {
			defer fetchers.Release(1)
			rowGroups, err := r.open(f, cost)
			next.result <- fetchResult{rowGroups, err}
		}()
		select {
		case queue <- next:
		case <-ctx.Done():
			_ = (<-next.result).close() // Reading has failed already.
			return
		}
		ahead = append(ahead, next.consumed)
		if cost == 0 {
			large = next.consumed
		}
	}
}

// filesAhead returns how many input files may be open at once, so that their parsed footers fit in the memory for
// reading ahead. A parsed footer can be larger than its whole file, so the estimate is the largest footer so far. The
// result is 1 until a file has been opened.
func (r *inputReader) filesAhead() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return int(max(1, min(prefetchFiles, r.limits.ahead/cmp.Or(r.largestFooter, r.limits.ahead))))
}

// recordFooter tracks the most memory that a parsed footer has taken so far, by which filesAhead limits the number of
// open files.
func (r *inputReader) recordFooter(file *splice.File) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.largestFooter = max(r.largestFooter, 1, int64(len(file.Footer.RowGroups))*rowGroupMetadataSize(file))
}

// loadAll is the second stage of reading a group. It receives open files, loads several of their row groups at once,
// and sends each to loads in order, followed by a marker at the end of each file. It passes errors to fail, which must
// cancel ctx.
func (r *inputReader) loadAll(ctx context.Context, fail func(error), files <-chan pendingFetch, loads chan<- pendingLoad) {
	defer close(loads)
	for file := range files {
		got := <-file.result
		if got.err != nil {
			fail(got.err)
		}

		for _, rg := range got.rowGroups {
			if err := r.admit(ctx, &rg); err != nil {
				fail(parquet.InFile(rg.File.Path, err))
				break
			}
			loaded := make(chan inputRowGroup, 1)
			loads <- pendingLoad{loaded: loaded}
			go func() {
				defer close(loaded)
				if err := r.load(ctx, &rg); err != nil {
					fail(parquet.InFile(rg.File.Path, err))
					return
				}
				loaded <- rg
			}()
		}

		loads <- pendingLoad{endFile: func() error {
			defer close(file.consumed)
			return got.close()
		}}
	}
}

// admit prepares the next row group for loading, and must be called in input order. It makes the final decision whether
// the object store copies rg server-side. If not, it waits for the memory to load rg, unless the whole file is in
// memory already. The first row group of a group also determines the output schema and the encodings that the outputs
// may keep.
func (r *inputReader) admit(ctx context.Context, rg *inputRowGroup) (err error) {
	defer parallel.Recover(&err)
	if r.columns == nil {
		r.columns = rg.File.Schema
		if r.shared, err = r.findSharedEncodings(ctx, rg.File, r.inputs); err != nil {
			return err
		}
	}

	// inputReader.open has prepared a copy where the file allows it. These remaining conditions depend on the other
	// inputs.
	switch {
	case !rg.IsCopy():
	case !rg.MatchesSchema(r.columns):
		r.countNotCopied(splice.RuleRepresentation)
	case !rg.HasAllowedEncodings(r.withSharedEncodings(*r.copyOptions)):
		r.countNotCopied(ruleEncoding)
	case r.completesFragment(rg.RowGroup):
		r.countNotCopied(ruleSmallRowGroups)
	default:
		r.splicedRows, r.splicedBytes = 0, 0
		return nil
	}
	rg.RowGroup = rg.WithoutCopy()
	r.splicedRows += rg.Rows()
	r.splicedBytes += rg.Bytes()

	// A file that was fetched whole is closed, and its memory is accounted for already.
	if rg.input.source != nil {
		if err := checkFits(r.limits, rg.RowGroup); err != nil {
			return err
		}
		rg.cost = rg.LoadBytes()
		if r.memory.Acquire(ctx, rg.cost) != nil {
			return context.Cause(ctx)
		}

		// The runtime collects garbage only after an allocation has exceeded its limit, and the headroom is too small
		// for a row group of this size.
		if rg.cost > r.limits.total/rowGroupsInMemory {
			runtime.GC()
		}
	}
	return nil
}

// load reads rg into memory, and checks that its identity partition columns have the values of the file's partition. If
// rg is to be copied server-side, it only adds rg to the checksum of the inputs, which needs the file to be open.
func (r *inputReader) load(ctx context.Context, rg *inputRowGroup) (err error) {
	defer parallel.Recover(&err)
	if rg.IsCopy() {
		return r.hasher.addCopied(ctx, *rg)
	}
	if rg.RowGroup, err = rg.Load(); err != nil {
		return err
	}
	rg.loadedHash = hashLoaded(rg.RowGroup)
	if err := rg.CheckConstants(r.files.Options); err != nil {
		return err
	}
	rg.handover = &handover{hasher: r.hasher, rowGroup: rg.RowGroup, input: rg.input}
	rg.OpenContents = rg.handover.open
	return nil
}

// checkFits returns a rowGroupSizeError if loading any of rowGroups would take more memory than limits.input.
func checkFits(limits groupMemory, rowGroups ...splice.RowGroup) error {
	for _, rg := range rowGroups {
		if rg.LoadBytes() > limits.input {
			return &rowGroupSizeError{rg.LoadBytes()}
		}
	}
	return nil
}

// fetchCost decides how f is read, and returns the memory that it takes once it is open. That is the size of f if the
// file is small enough to be downloaded whole, and 0 if it is read one row group at a time. If server-side copies are
// possible and the mode is splice.CopyAlways, no file is downloaded whole.
func (r *inputReader) fetchCost(f snapshot.File) int64 {
	if size := f.Data.FileSizeBytes(); size > 0 && size <= maxWholeFetchBytes && (r.copyOptions == nil || r.copyOptions.CopyMode != splice.CopyAlways) {
		return size
	}
	return 0
}

// open reads the footer of f, and returns the row groups that have live rows. Those that qualify are prepared for a
// server-side copy.
//
// cost is the result of fetchCost: the file's size if open must download it whole, and otherwise 0. The caller must
// have acquired fetchCopies times cost from r.memory. After a download, the memory that the file still takes is charged
// to its first row group. Without one, the file stays open so that its row groups can be loaded.
func (r *inputReader) open(f snapshot.File, cost int64) (rowGroups []inputRowGroup, err error) {
	defer func() { err = parquet.InFile(f.Data.FilePath(), err) }()
	defer parallel.Recover(&err)

	in, version, err := r.openSource(f, cost)
	if err != nil {
		return nil, err
	}
	input := &inputFile{source: in}
	defer func() {
		if len(rowGroups) == 0 {
			err = errors.Join(err, input.close())
		}
	}()

	// After the download, only our copy of a small file remains in memory.
	file, err := r.parse(input, f, cost > 0)
	if err != nil {
		return nil, err
	}
	r.memory.Release((fetchCopies - 1) * cost)
	r.recordFooter(file)
	input.hasher = r.hasher.forFile(f, file)

	deleted := r.deleted[f.Data.FilePath()]
	all := file.RowGroups()
	var nans map[int]int64
	if f.Entry != nil {
		nans = f.Entry.NaNs
	}
	copied := r.copyOptions != nil && cost == 0
	if copied {
		copied = r.allowCopy(f, len(all))
	}

	// Attach the manifest entry's row lineage and NaN counts and the deletes to each row group. A row group that cannot
	// be copied is no error: it is spliced instead.
	for _, rg := range all {
		rg = rg.WithLineage(splice.Lineage{FirstRowID: f.FirstRowID, Sequence: f.SequenceNumber}).WithNaNs(nans)
		if deleted != nil && deleted.Count > 0 {
			rg = rg.WithoutRows(deleted.Contains)
		}
		if r.untrusted[f.Data.FilePath()] {
			rg = rg.Untrusted()
		}
		if copied && r.isTooCoarse(rg) {
			r.countNotCopied(ruleLargeRowGroups)
		} else if copied && rg.Rows() > 0 {
			if rg, err = r.prepareCopy(rg, version); err != nil {
				if !datafile.IsUnusable(err) {
					return nil, err
				}
				r.countNotCopied(ruleOf(err))
			}
		}
		if rg.Rows() > 0 {
			rowGroups = append(rowGroups, inputRowGroup{RowGroup: rg, input: input})
		}
	}

	if len(rowGroups) > 0 {
		rowGroups[0].cost = cost
	} else {
		r.memory.Release(cost)
	}
	return rowGroups, nil
}

// openSource opens f in the object store. cost is the file's size if the caller will download it whole, and otherwise
// 0. For 0, openSource fetches the tail of the file, which holds the footer. It then also returns the object's version,
// so that a server-side copy can fail if the object has changed. The version is empty for any other cost, or if the
// object store does not support tail reads.
func (r *inputReader) openSource(f snapshot.File, cost int64) (in iceio.File, version string, err error) {
	if cost == 0 && r.ranges != nil && f.Data.FileSizeBytes() > 0 {
		return r.ranges.OpenTail(f.Data.FilePath(), f.Data.FileSizeBytes())
	}
	in, err = r.storage.Open(f.Data.FilePath())
	return in, "", err //nolint:wrapcheck // The caller adds the path.
}

// countNotCopied counts, for Result.NotCopied, one case in which reason ruled out a server-side copy. It is safe for
// concurrent use.
func (r *inputReader) countNotCopied(reason parquet.Rule) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.notCopied == nil {
		r.notCopied = make(map[string]int)
	}
	r.notCopied[string(reason)]++
}

// allowCopy reports whether the row groups of f, whose number is rowGroups, are candidates for server-side copies. They
// are not if the object store cannot copy from f, or if they are so small on average that they should be merged. It
// then records the reason for Result.NotCopied.
func (r *inputReader) allowCopy(f snapshot.File, rowGroups int) bool {
	n := int64(max(1, rowGroups))
	switch {
	case r.ranges.CanCopy(f.Data.FilePath(), r.copyTarget) != nil:
		r.countNotCopied(ruleCopyUnsupported)
	case r.copyOptions.CopyMode != splice.CopyAlways && r.rowGroups.isFragment(f.Data.Count()/n, f.Data.FileSizeBytes()/n):
		r.countNotCopied(ruleSmallRowGroups)
	default:
		return true
	}
	return false
}

// completesFragment reports whether rg should be spliced although the object store could copy it server-side. That is
// the case if the rows that were spliced since the last copy are too few for a row group of their own, and rg fits in
// one row group with them. A copy would leave those rows behind as a tiny row group.
func (r *inputReader) completesFragment(rg splice.RowGroup) bool {
	fits := r.splicedRows+rg.Rows() <= r.rowGroups.rows && r.splicedBytes+rg.Bytes() <= r.rowGroups.bytes
	return r.copyOptions.CopyMode != splice.CopyAlways && fits && r.rowGroups.isFragment(r.splicedRows, r.splicedBytes)
}

// ruleFileSize is the reason to skip a file that is too large to download whole, although its manifest entry says that
// it is small. No memory has been reserved for its real size.
const ruleFileSize parquet.Rule = "its size differs from the manifest's; run compactor repair"

// parse reads the footer of input, which is the open file f. If whole is set, it reads the entire file into memory and
// closes input.
func (r *inputReader) parse(input *inputFile, f snapshot.File, whole bool) (*splice.File, error) {
	if !whole {
		file, _, err := r.files.Parse(input.source, f.Data, 0)
		return file, err
	}

	file, isWhole, err := r.files.Parse(input.source, f.Data, maxWholeFetchBytes)
	if err == nil && !isWhole {
		err = &parquet.UnsupportedError{Rule: ruleFileSize}
	}
	return file, errors.Join(err, input.close())
}

// ruleOf returns the short reason why a file is unusable, given an error for which datafile.IsUnusable is true. It is
// the rule of a parquet.UnsupportedError, and a generic reason for any other error.
func ruleOf(err error) parquet.Rule {
	if unsupported, ok := errors.AsType[*parquet.UnsupportedError](err); ok {
		return unsupported.Rule
	}
	return "unsupported or corrupt file"
}

func (i *inputFile) close() error {
	if i.source == nil {
		return nil
	}
	in := i.source
	i.source = nil
	if err := in.Close(); err != nil {
		return fmt.Errorf("close file: %w", err)
	}
	return nil
}
