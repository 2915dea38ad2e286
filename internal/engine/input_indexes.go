package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/splice"
)

const (
	// ruleLosesIndexes is the reason not to copy a row group server-side if it has no page indexes, but other inputs
	// do. An output has indexes for all of its row groups or for none.
	ruleLosesIndexes parquet.Rule = "other files would lose their page indexes"
	// maxLostIndexPercent is the percentage of a group's input bytes that may lose their page indexes so that files
	// without indexes can be copied server-side, which leaves the whole output without indexes. It keeps a small
	// indexed output of an earlier run from forcing the download of all other files.
	maxLostIndexPercent = 10
	// sampledSmallFiles is the most small input files whose footers are read to estimate how much of a group has page
	// indexes.
	sampledSmallFiles = 32
)

// prepareCopy prepares rg for a server-side copy from the given version of its file. If rg must be spliced instead, it
// returns rg unchanged with a parquet.UnsupportedError that gives the reason.
//
// In addition to the rules of RowGroup.PrepareCopy, it protects the page indexes of other inputs. An output has indexes
// for all row groups or none, and only splicing can add them. Copying a row group without indexes would therefore
// remove those of the other inputs.
func (r *inputReader) prepareCopy(rg splice.RowGroup, version string) (splice.RowGroup, error) {
	prepared, err := rg.PrepareCopy(rg.File.Path, version, r.copyOptions)
	if err != nil {
		return rg, err
	}
	if rg.File.HasPageIndexes() {
		return prepared, nil
	}

	switch needed, err := r.needsIndexes(); {
	case err != nil:
		return rg, err
	case needed:
		return rg, &parquet.UnsupportedError{Rule: ruleLosesIndexes}
	default:
		return prepared, nil
	}
}

// hasIndexedInputs reports whether the files with page indexes make up more than maxLostIndexPercent of the bytes, so
// that the outputs must have indexes too. It judges by the footers of all large files and of the largest small ones.
func (r *inputReader) hasIndexedInputs(ctx context.Context, files []snapshot.File) (bool, error) {
	files = largestFirst(files)
	if small := slices.IndexFunc(files, func(f snapshot.File) bool { return f.Data.FileSizeBytes() <= maxWholeFetchBytes }); small >= 0 {
		files = files[:min(len(files), small+sampledSmallFiles)]
	}

	var totalBytes, indexedBytes atomic.Int64
	err := parallel.ForEach(ctx, fetchConcurrency, files, func(_ context.Context, _ int, f snapshot.File) error {
		file, err := r.readFooter(f)
		if err != nil {
			return err
		}
		totalBytes.Add(f.Data.FileSizeBytes())
		if file.HasPageIndexes() {
			indexedBytes.Add(f.Data.FileSizeBytes())
		}
		return nil
	})
	if err != nil {
		return false, fmt.Errorf("check other inputs for page indexes: %w", err)
	}
	return 100*indexedBytes.Load() > maxLostIndexPercent*totalBytes.Load(), nil
}

func largestFirst(files []snapshot.File) []snapshot.File {
	return slices.SortedStableFunc(slices.Values(files), func(a, b snapshot.File) int {
		return cmp.Compare(b.Data.FileSizeBytes(), a.Data.FileSizeBytes())
	})
}

// readFooter opens f, parses its footer and closes it. The result describes the file, but its row groups cannot be
// loaded. An error is a parquet.FileError.
func (r *inputReader) readFooter(f snapshot.File) (*splice.File, error) {
	source, _, err := r.openSource(f, 0)
	if err != nil {
		return nil, parquet.InFile(f.Data.FilePath(), err)
	}

	input := &inputFile{source: source}
	file, err := r.parse(input, f, false)
	return file, parquet.InFile(f.Data.FilePath(), errors.Join(err, input.close()))
}
