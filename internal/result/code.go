package result

// Code says why a step ended as it did. The counts that go with it are in the [Step].
type Code int

// Code values.
const (
	Interrupted Code = iota // by the error that the step returned
	NoSnapshot
	TableDisabled
	StepDisabled
	TableDropped

	NothingToCompact // Detail has the planner's explanation
	AllFilesSkipped
	CompactionPlanned
	Compacted
	AlreadyCompacted // by another writer; Detail may have the planner's explanation
	NoTasks
	NoResults
	AlreadyPublished
	ShardFinished

	TooFewManifests
	MergePlanned
	Merged

	NoCountableColumns
	StatisticsCurrent
	StatisticsPlanned
	StatisticsStored
	StatisticsUnverified // Detail has the error
	PartitionStatisticsRejected
	ExpiredWhileComputing
	ExpiredWhileCommitting
	StatisticsSetConcurrently

	NothingOldEnough
	NothingCanExpire
	ExpirationPlanned
	DeleteLimitReached
	OnlyMetadataExpired
	MetadataKept
	ExpiredConcurrently
	Expired
	CleanupUnsafe     // Detail has the error
	CleanupIncomplete // Detail has the error

	NoOrphans
	OrphansPlanned
	OrphansDeleted

	RepairFinished

	// NumCodes is the number of codes.
	NumCodes
)
