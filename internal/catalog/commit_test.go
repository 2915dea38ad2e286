package catalog

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestThrottle_RecognizesResponses(t *testing.T) {
	for response, want := range map[*CommitError]bool{
		{Status: 429}:                          true,
		{Status: 503, RetryAfter: time.Second}: true,
		{Status: 503}:                          false,
		{Status: 504, RetryAfter: time.Second}: false,
	} {
		require.Equal(t, want, response.Throttled(), "status %d", response.Status)
	}
}
