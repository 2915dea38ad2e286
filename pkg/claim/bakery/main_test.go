package bakery_test

import (
	"testing"

	"compactor/internal/testing/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }
