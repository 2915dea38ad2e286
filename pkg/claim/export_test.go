package claim

import "testing"

// LockOpened lets a test act between the opening and the locking of a lock file.
var LockOpened = lockOpened

// WithoutProtection disables the named protection of a bakery claimer.
func WithoutProtection(tb testing.TB, c Claimer, name string) {
	tb.Helper()
	off, known := map[string]protection{
		"majority": protectMajority, "agreement": protectAgreement, "lease": protectLease, "resync": protectResync, "commit in flight": protectInFlight,
	}[name]
	if !known {
		tb.Fatalf("unknown protection %q", name)
	}
	c.(validatingClaimer).Claimer.(uuidClaimer).Claimer.(*bakeryClaimer).disabled = off
}

// AsAutomatic makes an advisory claimer behave as if ModeAuto had selected it. ModeAuto itself rejects a server that
// other tests share, because their databases have the bakery.
func AsAutomatic(c Claimer) {
	c.(validatingClaimer).Claimer.(uuidClaimer).Claimer.(*advisoryClaimer).automatic = true
}
