//go:build interop

package testenv

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Otherwise the whole tier would be skipped without a failure.
func TestIntegration_FollowsBuildTag(t *testing.T) {
	require.True(t, integration)
	require.False(t, hasBuildTag("inter"))
}
