package result

// Code says why a step ended as it did. The counts that go with it are in the [Step].
type Code int

// Code values.
const (
	Interrupted Code = iota // by the error that the step returned
	NoSnapshot
	TableDisabled
	TableReadOnly
	StepDisabled // Detail names the setting if the table opts out
	TableDropped
	TableUnchanged // Detail has the reason of the earlier run

	NoOldPartitions
	DropPlanned
	PartitionsDropped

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

	NothingToExpire
	WaitingForBatch
	ExpirationPlanned
	DeleteLimitReached
	OnlyMetadataExpired
	MetadataKept
	ExpiredConcurrently
	Expired
	CleanupUnsafe     // Detail has the error
	CleanupIncomplete // Detail has the error

	SearchNotDue
	NoOrphans
	OrphansPlanned
	OrphansDeleted

	RepairFinished

	TrashListed
	RestorePlanned
	Restored

	AlreadyUndone
	UndoPlanned
	Undone

	// NumCodes is the number of codes.
	NumCodes
)
