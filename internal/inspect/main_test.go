package inspect

import (
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	// The catalog of a local table is never closed.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("database/sql.(*DB).connectionOpener"))
}
