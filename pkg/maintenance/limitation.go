package maintenance

import (
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"

	"compactor/internal/catalog"
	"compactor/internal/planner"
)

// Limitation names a lasting trait of a healthy table that rules out a step. Unlike a failed safety
// check, it needs no attention, so a caller that maintains a whole catalog can ignore the error.
type Limitation = planner.Limitation

// Limitations in addition to those of package plan.
const (
	LimitationGCDisabled      Limitation = "gc-disabled"        // gc.enabled=false
	LimitationNessie          Limitation = "nessie"             // only Nessie GC may delete files
	LimitationDeletesDisabled Limitation = "deletes-disabled"   // s3.delete-enabled=false
	LimitationListing         Limitation = "listing"            // the catalog signs no list requests
	LimitationFileSystem      Limitation = "file-system"        // the table is on HDFS, for example
	LimitationFormatVersion   Limitation = "format-version"     // the table format is too new
	LimitationNoBranch        Limitation = "no-branch"          // the table lacks the selected branch
	LimitationExternal        Limitation = "externally-managed" // another system manages the table
	LimitationStagingBranch   Limitation = "staging-branch"     // Flink converts the equality deletes of the branch
)

// Limitations returns every Limitation.
func Limitations() []Limitation {
	return []Limitation{
		planner.LimitationFileFormat, planner.LimitationEncryption, planner.LimitationColumnType, LimitationGCDisabled,
		LimitationNessie, LimitationDeletesDisabled, LimitationListing, LimitationFileSystem, LimitationFormatVersion, LimitationNoBranch,
		LimitationExternal, LimitationStagingBranch,
	}
}

// LimitationOf returns the limitation that is the only cause of an error from a step or from loading
// a table, or "".
func LimitationOf(err error) Limitation {
	limited, isLimited := errors.AsType[*limitationError](err)
	switch status := statusOf(err); {
	case isLimited && (status == StatusSkipped || status == StatusPartial):
		return limited.limitation
	case status == StatusFailed && errors.Is(err, catalog.ErrNewerFormatVersion):
		return LimitationFormatVersion
	case status == StatusFailed && errors.Is(err, icebergio.ErrIOSchemeNotFound):
		// Only the location of the metadata file causes this error. A stray path in a manifest does not.
		return LimitationFileSystem
	}
	return ""
}

// SkipLimitation returns the limitation of the first skipped file, provided that nothing failed and
// every skip has a limitation. Otherwise it returns "".
func (s StepReport) SkipLimitation() Limitation {
	needsAttention := len(s.Failed) > 0 || slices.ContainsFunc(s.Skipped, func(skip Skip) bool { return skip.Limitation == "" })
	if needsAttention || len(s.Skipped) == 0 {
		return ""
	}
	return s.Skipped[0].Limitation
}

// checkFileLimitations returns ErrSkipped if a limitation prevents reading any of the data files.
func checkFileLimitations(files []iceberg.DataFile) error {
	for _, f := range files {
		if limitation := planner.FileLimitation(f); limitation != "" {
			return withLimitation(limitation, fmt.Errorf("%s data file %s: only unencrypted Parquet files can be read: %w", f.FileFormat(), f.FilePath(), ErrSkipped))
		}
	}
	return nil
}

type limitationError struct {
	limitation Limitation
	err        error
}

func (e *limitationError) Error() string { return e.err.Error() }
func (e *limitationError) Unwrap() error { return e.err }

// withLimitation attributes ErrSkipped or ErrPartial to a limitation, which may be empty.
func withLimitation(limitation Limitation, err error) error {
	return &limitationError{limitation: limitation, err: err}
}

// isNotApplicable reports whether a limitation ruled out the whole step.
func (s StepReport) isNotApplicable() bool { return s.Status == StatusSkipped && s.Limitation != "" }
