package claim_test

import (
	"flag"
	"os"
	"testing"
	"time"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

func TestMain(m *testing.M) {
	if spec := os.Getenv(participantEnv); spec != "" {
		if err := participantMain(spec, os.Stdin, os.Stdout); err != nil {
			panic(err) // The parent test checks the exit status.
		}
		return
	}

	if spec := os.Getenv(writerEnv); spec != "" {
		if err := writerMain(spec, os.Stdin); err != nil {
			panic(err) // The parent test checks the exit status.
		}
		return
	}

	setDefaultParallelism()
	testenv.Main(m)
}

// setDefaultParallelism runs four tests in parallel, even on fewer CPUs, unless -parallel is set.
// Most tests spend their time waiting for windows and leases to expire.
func setDefaultParallelism() {
	flag.Parse()
	isSet := false
	flag.Visit(func(f *flag.Flag) { isSet = isSet || f.Name == "test.parallel" })
	if !isSet {
		_ = flag.Set("test.parallel", "4") // The value is valid, so Set cannot fail.
	}
}

// fastTiming returns timings that are short enough for a test to wait out.
func fastTiming() claim.Timing {
	return claim.Timing{
		Lease: 1500 * time.Millisecond, Probe: 300 * time.Millisecond,
		ConnectionCheck: 300 * time.Millisecond, Monitor: 100 * time.Millisecond,
	}
}
