package outcome

import "errors"

// Limitation names a lasting trait of a healthy table that rules out some maintenance. Unlike a failed
// safety check, it needs no attention, so a run over a whole catalog does not fail because of it. It is
// empty for a problem that an operator should fix. The values are stable, for use in reports and metrics.
type Limitation string

// Limitation values.
const (
	LimitationFileFormat      Limitation = "file-format" // ORC or Avro
	LimitationEncryption      Limitation = "encryption"
	LimitationArchived        Limitation = "archived"           // files are in an archive storage class
	LimitationRetiredKey      Limitation = "retired-key"        // old files have a key that may no longer encrypt
	LimitationGCDisabled      Limitation = "gc-disabled"        // gc.enabled=false
	LimitationNessie          Limitation = "nessie"             // only Nessie GC may delete files
	LimitationDeletesDisabled Limitation = "deletes-disabled"   // s3.delete-enabled=false
	LimitationListing         Limitation = "listing"            // the catalog or the store does not support listing
	LimitationFileSystem      Limitation = "file-system"        // the table is on HDFS, for example
	LimitationFormatVersion   Limitation = "format-version"     // the table format is too new
	LimitationSourceIDZero    Limitation = "source-id-zero"     // the table is partitioned or sorted by the field ID 0
	LimitationNoBranch        Limitation = "no-branch"          // the table lacks the selected branch
	LimitationExternal        Limitation = "externally-managed" // another system manages the table
	LimitationStagingBranch   Limitation = "staging-branch"     // Flink converts the equality deletes of the branch

	LimitationUnpublishedBranch  Limitation = "unpublished-branch"  // main may soon be fast-forwarded to a branch or a staged snapshot
	LimitationUnregisteredCommit Limitation = "unregistered-commit" // storage has one commit that the catalog lacks
	LimitationReplicationLag     Limitation = "replication-lag"     // a ColdFront mesh grants claims too late
	LimitationSharedLocation     Limitation = "shared-location"     // another table stores its own files where this table has files
)

// Limitations returns every Limitation.
func Limitations() []Limitation {
	return []Limitation{
		LimitationFileFormat, LimitationEncryption, LimitationArchived, LimitationRetiredKey, LimitationGCDisabled, LimitationNessie,
		LimitationDeletesDisabled, LimitationListing, LimitationFileSystem, LimitationFormatVersion, LimitationSourceIDZero, LimitationNoBranch,
		LimitationExternal, LimitationStagingBranch, LimitationUnpublishedBranch,
		LimitationUnregisteredCommit, LimitationReplicationLag, LimitationSharedLocation,
	}
}

type limitationError struct {
	limitation Limitation
	err        error
}

func (e *limitationError) Error() string { return e.err.Error() }
func (e *limitationError) Unwrap() error { return e.err }

// WithLimitation attributes err to a limitation, which may be empty.
func WithLimitation(limitation Limitation, err error) error {
	return &limitationError{limitation: limitation, err: err}
}

// LimitationOf returns the limitation that is the only cause of ErrSkipped or ErrPartial, or "".
func LimitationOf(err error) Limitation {
	limited, isLimited := errors.AsType[*limitationError](err)
	if status := Of(err).Status; isLimited && (status == Skipped || status == Partial) {
		return limited.limitation
	}
	return ""
}
