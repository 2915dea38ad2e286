package ownership_test

import (
	"testing"

	"compactor/internal/testing/steptest"
)

func TestMain(m *testing.M) { steptest.Main(m) }
