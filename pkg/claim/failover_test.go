package claim_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// The former primary stops responding, and a writer asks the promoted standby for the same table.
func TestAcquire_WaitsForFormerPrimary(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, c := range map[string]struct {
		mode       claim.Mode
		major      int
		privileged bool
	}{
		"advisory, superuser": {claim.ModeAdvisory, 18, true},
		"advisory":            {claim.ModeAdvisory, 15, false},
		"bakery":              {claim.ModeBakery, 18, false},
		"coldfront":           {claim.ModeColdFront, 15, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const lease = 4 * time.Second
			primary := testenv.NewPostgres(t, testenv.PostgresOptions{Major: c.major})
			db := primary.Database(t)
			installMode(t, db, c.mode)
			db.Exec(t, "CREATE ROLE writer LOGIN PASSWORD 'secret'")
			if c.mode == claim.ModeBakery {
				setWindow(t, lease, db)
				db.Exec(t, "GRANT bakery_writer TO writer")
			}
			standby := primary.Standby(t)
			promoted := &testenv.Database{Server: standby, Name: db.Name, DSN: standby.DSN(db.Name)}

			cfg := claim.Config{Mode: c.mode, Timing: fastTiming()}
			cfg.Timing.Lease = lease
			proxy := testenv.NewTCPProxy(t, address(primary))
			cfg.DSN = withAddress(t, db.DSN, proxy.Addr)
			old := acquire(t, open(t, cfg), "orders")
			proxy.Stall()
			defer proxy.Resume()
			promoted.Exec(t, "SELECT pg_promote()")

			cfg.DSN = promoted.DSN
			if !c.privileged {
				cfg.DSN = withParam(t, withParam(t, cfg.DSN, "user", "writer"), "password", "secret")
			}
			next := open(t, cfg)
			_, err := next.Acquire(t.Context(), keyOf("orders"), claim.AcquireOptions{Timeout: 100 * time.Millisecond})
			require.ErrorIs(t, err, claim.ErrHeld)
			require.ErrorContains(t, err, "promoted recently")

			held := acquire(t, next, "orders")
			require.Error(t, old.Context().Err(), "the former holder has stopped")
			require.NoError(t, held.Release(t.Context()))

			// Later checkpoints must not look like another promotion.
			promoted.Exec(t, "CREATE TABLE filler AS SELECT generate_series(1, 10000)", "CHECKPOINT")
			_, err = open(t, cfg).Acquire(t.Context(), keyOf("orders"), claim.AcquireOptions{Timeout: lease / 2})
			require.NoError(t, err)
		})
	}
}
