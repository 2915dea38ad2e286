package runner

import (
	"cmp"
	"time"

	"compactor/internal/config"
	"compactor/internal/iceberg/property"
	"compactor/internal/planner"
)

// PlanOptions translates the table's policy and the run's memory budget into the options with which the planner selects
// and groups files.
func (t Target) PlanOptions() planner.Options {
	p := t.Policy.Compact
	o := planner.Options{
		TargetFileSize:           int64(p.TargetFileSize),
		MinFileSize:              int64(p.MinFileSize),
		MaxFileSize:              int64(p.MaxFileSize),
		MinInputFiles:            p.MinInputFiles,
		DeleteFileThreshold:      p.DeleteFileThreshold,
		DeleteRatioThreshold:     p.DeleteRatioThreshold,
		ConvertDeletes:           p.RewriteDeletes,
		SpareBeam:                !t.IsSet("compact.rewrite_deletes"),
		EagerDeletes:             ifFlag(t, "rewrite_deletes", p.RewriteDeletes),
		MaxOverlap:               p.MaxOverlap,
		Where:                    p.Where,
		MinPartitionIdle:         time.Duration(p.MinPartitionIdle),
		ActivePartitionThreshold: p.ActivePartitionThreshold,
		StreamMaxAge:             StreamMaxAge(t.Policy),
		MaxFiles:                 p.MaxFilesToRewrite,
		MaxGroupBytes:            int64(p.MaxFileGroupSize),
		JobOrder:                 p.RewriteJobOrder,
		Strategy:                 p.Strategy,
		SortBy:                   p.SortOrder,
		ClusterBy:                p.ClusterBy,
		HasTTL:                   t.Policy.TTL.Enabled,
		Memory:                   t.Memory,
		Reserved:                 ReservedMemory(t.Runner.Budget.ParallelGroups),
	}

	// ColdFront's compactor applies every delete, except in a table that it keeps sorted.
	isUnsorted := t.Table.Properties()[property.ColdFrontSortKey] == ""
	if t.Runner.Config.IsColdFrontCommand() && isUnsorted && !t.IsSet("compact.delete_file_threshold") {
		o.DeleteFileThreshold = 1
	}

	// By default, files are rewritten only if that lowers the scan cost enough. That does not apply if the user has
	// asked for a layout. A flag counts as such a request more readily than a policy does, so collect the flags
	// separately.
	flags := planner.Options{
		TargetFileSize: ifFlag(t, "target_file_size", o.TargetFileSize),
		MinFileSize:    ifFlag(t, "min_file_size", o.MinFileSize),
		MaxFileSize:    ifFlag(t, "max_file_size", o.MaxFileSize),
		MinInputFiles:  ifFlag(t, "min_input_files", o.MinInputFiles),
		SortBy:         ifFlag(t, "sort_order", o.SortBy),
		ClusterBy:      ifFlag(t, "cluster_by", o.ClusterBy),
	}
	o.RequireGain = !planner.RequestsLayout(flags, o)
	return o
}

// ifFlag returns value if the caller has set key for this compaction, with a flag or a field of CompactOptions.
// Otherwise it returns the zero value. key is a key of the compact section, such as "sort_order". The planner options
// use ifFlag to tell a one-time request from a policy, which applies to every run.
func ifFlag[T any](t Target, key string, value T) (zero T) {
	if flag, _ := t.Runner.Config.FlagOf("defaults.compact." + key); flag == "" {
		return zero
	}
	return value
}

// StreamMaxAge returns how long after its last commit a streaming writer is still protected, in the form that the
// steps' options expect. The policy disables the protection with 0. In the options, 0 selects the default, so
// StreamMaxAge returns -1 instead.
func StreamMaxAge(p config.Policy) time.Duration {
	return cmp.Or(time.Duration(p.Expire.StreamMaxAge), -1)
}
