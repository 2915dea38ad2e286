//go:build long

package main

import (
	"testing"
	"time"
)

// A three-minute job runs with credentials that expire after one minute.
func TestVendedCredentials_RefreshedDuringLongJob(t *testing.T) {
	t.Parallel()
	testCredentialRefresh(t, time.Minute, 400, true)
}
