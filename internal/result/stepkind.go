package result

// Step names.
const (
	StepTTL        = "ttl"
	StepCompact    = "compact"
	StepPublish    = "publish" // commits the results of distributed compaction
	StepManifests  = "manifests"
	StepStatistics = "statistics"
	StepExpire     = "expire"
	StepOrphans    = "orphans"
	StepRepair     = "repair"
	StepRestore    = "restore"
	StepUndo       = "undo" // gets back the rows that ttl has dropped
)

// ScheduledSteps returns the names of the steps that the run command runs, in order.
func ScheduledSteps() []string {
	return []string{StepTTL, StepCompact, StepManifests, StepStatistics, StepExpire, StepOrphans}
}

// Effects says what a step does to a healthy table.
type Effects struct {
	// Rewrites is true if the step commits new data files, manifests or statistics.
	Rewrites bool
	// RemovesRows is true if the step drops rows that no writer has deleted.
	RemovesRows bool
	// DeletesFiles is true if the step deletes files that the table no longer needs, or moves them to the trash.
	DeletesFiles bool
}

// EffectsOf returns the effects of the named step. Repair and restore have none, because they leave a healthy table alone.
func EffectsOf(step string) Effects {
	switch step {
	case StepTTL:
		return Effects{Rewrites: true, RemovesRows: true}
	case StepCompact, StepPublish, StepManifests, StepStatistics, StepUndo:
		return Effects{Rewrites: true}
	case StepExpire, StepOrphans:
		return Effects{DeletesFiles: true}
	default:
		return Effects{}
	}
}
