package deploy

import (
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A second installation would remove the directory of the first while its caller is using it.
func TestSetup_ConcurrentRunsInstallOnce(t *testing.T) {
	if _, err := exec.LookPath("flock"); err != nil {
		t.Skip("scripts/setup.sh takes its lock with flock")
	}
	// A slow pip makes the runs overlap.
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(dir+"/python3", []byte("#!/bin/sh\nsleep 1\n"), 0o755))
	env := append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "COMPACTOR_CACHE="+dir+"/cache")

	outputs := make([]string, 3)
	var runs sync.WaitGroup
	for i := range outputs {
		runs.Go(func() {
			setup := exec.CommandContext(t.Context(), root+"/scripts/setup.sh", "release")
			setup.Env = env
			output, err := setup.CombinedOutput()
			assert.NoError(t, err, "%s", output)
			outputs[i] = string(output)
		})
	}
	runs.Wait()

	output := strings.Join(outputs, "")
	require.Equal(t, 1, strings.Count(output, "installing Hatchling"), output)
}
