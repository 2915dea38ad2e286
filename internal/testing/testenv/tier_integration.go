//go:build interop

package testenv

const integration = true
