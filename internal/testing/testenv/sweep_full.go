//go:build long

package testenv

// FullSweeps reports whether tests run every combination of their parameters instead of a sample.
// The build tag "long" enables it.
const FullSweeps = true
