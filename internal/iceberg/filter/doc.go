// Package filter owns the condition of --where: its SQL syntax, and which manifests and files may match
// it according to their partitions and bounds. It reads manifests, but never a data file.
package filter
