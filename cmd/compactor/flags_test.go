package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFlags_SparkSizeAliases(t *testing.T) {
	t.Parallel()
	config, _ := newEmbeddedCatalog(t)

	out := mustRunCLI(t, "config", "show", "-c", config, "--target-file-size-bytes", "1048576")
	require.Regexp(t, `defaults.compact.target_file_size +1MiB +flag`, out)
}
