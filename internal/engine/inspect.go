package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
)

// SkippedFile is a file that is left unchanged, because it or one of its delete files is missing, archived,
// corrupt or unsupported. It is a data file, except in DeleteRewrite.Skipped.
type SkippedFile struct {
	File iceberg.DataFile
	Err  error
}

// SkipReasons summarizes skipped files for a report. describe turns the error of a file into a message, and files with
// the same message become one planner.Skip. Archived files and those with a retired key need no attention.
func SkipReasons(files []SkippedFile, describe func(error) string) []planner.Skip {
	var out, archived, retired planner.Skips
	for _, f := range files {
		switch {
		case errors.Is(f.Err, store.ErrArchived):
			archived.AddFile(f.File, "the file or one of its delete files is in an archive storage class")
			archived[0].Limitation = outcome.LimitationArchived
		case errors.Is(f.Err, errRetiredKey):
			retired.AddFile(f.File, errRetiredKey.Error())
			retired[0].Limitation = outcome.LimitationRetiredKey
		default:
			out.AddFile(f.File, describe(f.Err))
		}
	}
	return slices.Concat(out, archived, retired)
}

// pathsOf returns the set of the paths of skipped files.
func pathsOf(skipped []SkippedFile) map[string]bool {
	paths := make(map[string]bool, len(skipped))
	for _, s := range skipped {
		paths[s.File.FilePath()] = true
	}
	return paths
}

// withoutSkipped returns the files that are not skipped.
func withoutSkipped(files []snapshot.File, skipped []SkippedFile) []snapshot.File {
	isSkipped := pathsOf(skipped)
	return slices.DeleteFunc(slices.Clone(files), func(f snapshot.File) bool { return isSkipped[f.Data.FilePath()] })
}

// maxSampledFiles is the most files that a Sample opens.
const maxSampledFiles = 512

// Sample selects the files whose footers a dry run reads, so that its cost does not grow with the table. Each call of
// Inspect or FindUnusable gets half of what is left of maxSampledFiles, because a large table is planned in parts. Files
// outside the sample count as usable. The zero value has opened no file.
type Sample struct {
	// Describe turns the error of a skipped file into its message. The default is the error's own.
	Describe func(error) string

	opened    map[string]bool // by path
	isPartial bool
}

// Opened returns how many data and equality delete files were opened, and whether others were left out.
func (s *Sample) Opened() (files int, isPartial bool) { return len(s.opened), s.isPartial }

// choose selects evenly spaced files among the data files and their equality deletes, and returns an inspector that has
// examined the selected deletes.
func (s *Sample) choose(ctx context.Context, tbl *table.Table, files []snapshot.File) (*inspector, error) {
	deletes := snapshot.EqualityDeletes(files)
	all := entryFiles(deletes)
	for _, f := range files {
		all = append(all, f.Data)
	}

	if s.opened == nil {
		s.opened = make(map[string]bool)
	}
	chosen := make([]tableio.File, min(len(all), (maxSampledFiles-len(s.opened))/2))
	isChosen := make(map[string]bool, len(chosen))
	for i := range chosen {
		chosen[i] = all[i*len(all)/len(chosen)]
		isChosen[chosen[i].FilePath()] = true
	}
	maps.Copy(s.opened, isChosen)
	s.isPartial = s.isPartial || len(chosen) < len(all)

	storage, err := datafile.Source{Table: tbl, Files: tableio.New().ForFooters(chosen)}.Open(ctx)
	if err != nil {
		return nil, err
	}
	in := &inspector{rows: datafile.NewReader(tbl, storage, tbl.Schema()), only: isChosen}
	return in, in.inspectEqualityDeletes(ctx, &keyReaders{tbl: tbl, storage: storage}, deletes)
}

// FindUnusable returns the data files among files that cannot be read, as far as the footers of the sample show that
// they or their equality delete files are missing, corrupt or unsupported. Any other failure, such as one of the object
// store, is returned as the error.
func (s *Sample) FindUnusable(ctx context.Context, tbl *table.Table, files []snapshot.File) ([]SkippedFile, error) {
	in, err := s.choose(ctx, tbl, files)
	if err != nil {
		return nil, err
	}
	return in.inspectData(ctx, files)
}

// Inspect reads the footers of a sample of the planned inputs, and moves the files and groups that cannot be rewritten
// from p.Groups to p.Skipped. A dry run calls it to predict what a real run would skip, as far as footers show that. A
// real run does not need it, because Rewrite skips such files when it reaches them.
//
// Inspect writes nothing, and returns an error only if ctx is canceled.
func (s *Sample) Inspect(ctx context.Context, tbl *table.Table, p *planner.Plan) error {
	var files []snapshot.File
	for _, g := range p.Groups {
		files = append(files, g.Files...)
	}
	in, sampleErr := s.choose(ctx, tbl, files)

	skippedFiles := make([][]SkippedFile, len(p.Groups))
	errs := make([]error, len(p.Groups))
	err := parallel.ForEach(ctx, parallel.Requests, p.Groups, func(ctx context.Context, i int, g planner.Group) error {
		errs[i] = sampleErr
		if sampleErr == nil {
			skippedFiles[i], errs[i] = in.inspectData(ctx, g.Files)
		}
		return context.Cause(ctx)
	})
	if err != nil {
		return fmt.Errorf("inspect planned files: %w", err)
	}

	describe := s.Describe
	if describe == nil {
		describe = error.Error
	}

	// Do what a real run does: leave out the unusable files, and drop a group whose other files do not justify a
	// rewrite.
	var groups []planner.Group
	skipped := p.Skipped
	for i, g := range p.Groups {
		switch err := errs[i]; {
		case err != nil:
			skipped = append(skipped, planner.Skip{Subject: g.Name(), Reason: err.Error(), Files: len(g.Files), Bytes: g.Bytes})
			continue
		case len(skippedFiles[i]) > 0:
			skipped = append(skipped, SkipReasons(skippedFiles[i], describe)...)
			var worthwhile bool
			g, worthwhile = g.WithFiles(withoutSkipped(g.Files, skippedFiles[i]))
			if !worthwhile {
				continue
			}
		}
		groups = append(groups, g)
	}

	if len(groups) == 0 && len(p.Groups) > 0 {
		p.Reason = "all candidate files were skipped"
	}
	p.Groups = groups
	p.Skipped = skipped
	return nil
}

// findUnusable returns those of files that cannot be rewritten, because they or their delete files are missing, corrupt
// or unsupported. Any other failure, such as one of the object store, is returned as the error.
//
// If memory is nil, it reads only the footers of the files and of their equality deletes. Otherwise it also reads their
// position deletes, and decodes the files one at a time within that memory. That finds corrupt pages too.
func findUnusable(ctx context.Context, src datafile.Source, files []snapshot.File, memory *groupMemory) ([]SkippedFile, error) {
	storage, err := src.Open(ctx)
	if err != nil {
		return nil, err
	}
	in := inspector{rows: datafile.NewReader(src.Table, storage, src.Table.Schema()), memory: memory}
	if memory != nil {
		in.rows.Options.MaxInputPageBytes = memory.page
	}

	if err := in.inspectEqualityDeletes(ctx, &keyReaders{tbl: src.Table, storage: storage}, snapshot.EqualityDeletes(files)); err != nil {
		return nil, err
	}
	if memory != nil {
		if _, err := readDeletedRows(ctx, storage, files, in.recordingReader()); err != nil {
			return nil, err
		}
	}
	return in.inspectData(ctx, files)
}

// inspectEqualityDeletes checks that equality delete files store their keys, and records those that are unusable.
func (in *inspector) inspectEqualityDeletes(ctx context.Context, readers *keyReaders, deletes []*snapshot.Entry) error {
	return parallel.ForEach(ctx, parallel.Requests, deletes, func(_ context.Context, _ int, d *snapshot.Entry) error {
		if !in.opens(d.Path()) {
			return nil
		}
		reader, err := readers.get(d.File.EqualityFieldIDs())
		if err == nil {
			err = reader.Open(d.File, datafile.CheckStoresKeys)
		}
		return in.recordDelete(d.Path(), err)
	})
}

// inspectData returns those of files that are unusable, or that have a delete file with a recorded problem.
func (in *inspector) inspectData(ctx context.Context, files []snapshot.File) ([]SkippedFile, error) {
	problems := in.deleteProblemsOf(files)
	var unread []int // indexes of files
	for i, f := range files {
		switch {
		case problems[i] != nil && !datafile.IsUnusable(problems[i]):
			return nil, problems[i]
		case problems[i] == nil && in.opens(f.Data.FilePath()):
			unread = append(unread, i)
		}
	}

	concurrency := parallel.Requests
	if in.memory != nil {
		concurrency = 1
	}
	err := parallel.ForEach(ctx, concurrency, unread, func(ctx context.Context, _, i int) error {
		problems[i] = in.inspect(ctx, files[i])
		if datafile.IsUnusable(problems[i]) {
			return nil
		}
		return problems[i]
	})

	var skipped []SkippedFile
	for i, problem := range problems {
		if problem != nil {
			skipped = append(skipped, newSkippedFile(files[i], problem))
		}
	}
	return skipped, err
}

// affectedBy returns the data files among files that must be skipped because of err. If err names a missing, corrupt or
// unsupported data file, the result is that file. If it names such a delete file, the result has all files that the
// delete file applies to. For any other error, the result is nil.
func affectedBy(err error, files []snapshot.File) (skipped []SkippedFile) {
	bad, isNamed := errors.AsType[*parquet.FileError](err)
	if !isNamed || !datafile.IsUnusable(err) {
		return nil
	}
	isBad := snapshot.NewDeleteFilter(func(d *snapshot.Entry) bool { return d.Path() == bad.Path })
	for _, f := range files {
		if f.Data.FilePath() == bad.Path {
			skipped = append(skipped, newSkippedFile(f, err))
		} else if isBad.First(f.Applied) != nil {
			skipped = append(skipped, SkippedFile{File: f.Data, Err: inDeleteFile(bad.Path, err)})
		}
	}
	return skipped
}

// newSkippedFile returns the SkippedFile for f, which is unusable because of err. It adds advice to the errors that an
// operator can fix. It omits the file's own path from the error, so that files with the same problem can be grouped.
func newSkippedFile(f snapshot.File, err error) SkippedFile {
	if inFile, ok := errors.AsType[*parquet.FileError](err); ok && inFile.Path == f.Data.FilePath() {
		err = inFile.Err
	}
	switch ruleOf(err) {
	case column.RuleMemory:
		err = fmt.Errorf("%w; raise --memory", err)
	case schema.RuleUnmapped:
		err = fmt.Errorf("%w; to keep its values, map that name to a new or an existing column in the table property %s, as Spark's ADD COLUMN does; "+
			"to discard them, add and map a column, and then drop it", err, table.DefaultNameMappingKey)
	case schema.RuleOtherCase: // Spark ignores case, so it cannot add that column, and would drop the existing one.
		err = fmt.Errorf("%w; to keep its values, add that spelling to the \"names\" of the existing column in the table property %s; "+
			"to discard them, add a column with an unrelated name, map that spelling to it, and then drop it", err, table.DefaultNameMappingKey)
	}
	return SkippedFile{File: f.Data, Err: err}
}

// inspector looks for files that are missing, corrupt or unsupported. It examines the delete files first, and then
// each data file.
type inspector struct {
	rows *datafile.Reader
	// memory has the limits within which the rows of each data file are decoded. If it is nil, only footers are read.
	memory *groupMemory
	only   map[string]bool // the paths of the files to open; nil means all

	mu             sync.Mutex
	deleteProblems map[string]error       // by the path of an unusable delete file
	hasProblem     *snapshot.DeleteFilter // for deleteProblems; set once the data files are examined
}

func (in *inspector) opens(path string) bool { return in.only == nil || in.only[path] }

// recordingReader returns a deleteReader that tests whether position delete files and deletion vectors are readable. It
// reads them as a rewrite does, but records an unusable file in in.deleteProblems instead of failing.
func (in *inspector) recordingReader() deleteReader {
	return deleteReader{
		positions: func(ctx context.Context, storage iceio.IO, path string, _ func(string, int64)) error {
			return in.recordDelete(path, writerDeletes.positions(ctx, storage, path, func(string, int64) {}))
		},
		vectors: func(storage iceio.IO, vectors []iceberg.DataFile, bitmaps ...*deletefile.Bitmap) error {
			return in.recordDelete(vectors[0].FilePath(), writerDeletes.vectors(storage, vectors, bitmaps...))
		},
	}
}

// recordDelete handles err, the error from reading the delete file at path. If err shows that the file is missing,
// corrupt or unsupported, recordDelete stores it in in.deleteProblems and returns nil, so that the inspection
// continues. Otherwise it returns err. A sample spans many groups, so it stores any error, and fails only the groups
// that need the file.
func (in *inspector) recordDelete(path string, err error) error {
	if err == nil || (in.only == nil && !datafile.IsUnusable(err)) {
		return err
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	if in.deleteProblems == nil {
		in.deleteProblems = make(map[string]error)
	}
	in.deleteProblems[path] = inDeleteFile(path, err)
	return nil
}

// deleteProblemsOf returns, for each of files, the problem that was recorded for one of its delete files, or nil.
func (in *inspector) deleteProblemsOf(files []snapshot.File) []error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.hasProblem == nil {
		in.hasProblem = snapshot.NewDeleteFilter(func(d *snapshot.Entry) bool { return in.deleteProblems[d.Path()] != nil })
	}

	problems := make([]error, len(files))
	for i, f := range files {
		if d := in.hasProblem.First(f.Applied); d != nil {
			problems[i] = in.deleteProblems[d.Path()]
		}
	}
	return problems
}

// inDeleteFile returns err with the prefix "delete file" and the file's path, as the reason to skip a data file.
func inDeleteFile(path string, err error) error {
	named, _ := errors.AsType[*parquet.FileError](parquet.InFile(path, err))
	return fmt.Errorf("delete file %w", named)
}

// inspect reads the footer of the data file f, and returns the error, if any. If in.memory is set, it also decodes all
// rows.
func (in *inspector) inspect(ctx context.Context, f snapshot.File) error {
	return in.rows.Open(f.Data, func(file *splice.File) error {
		if in.memory == nil {
			return nil
		}
		if err := checkFits(*in.memory, file.RowGroups()...); err != nil {
			return err
		}
		return file.Decode(ctx, file.Schema, in.rows.Options, func(int, []*column.Vector) error { return nil })
	})
}
