//go:build !interop

package testenv

const integration = false
