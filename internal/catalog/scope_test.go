package catalog

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/store/backends"
)

func TestIsVended_RequiresTokenInUse(t *testing.T) {
	stores, err := backends.New(store.Options{})
	require.NoError(t, err)
	c := &Catalog{store: stores}

	const s3, azure = "s3://bucket/data", "abfss://container@account.dfs.core.windows.net/data"
	require.True(t, c.isVended(s3, map[string]string{store.PropSessionToken: "t"}))
	require.False(t, c.isVended(s3, map[string]string{store.PropSessionToken: "t", store.PropRemoteSigning: "true"}))
	require.True(t, c.isVended(azure, map[string]string{store.PropAzureToken + "account": "t"}))
	require.True(t, c.isVended(azure, map[string]string{store.PropAzureToken + "account.dfs.core.windows.net": "t"}))
	require.False(t, c.isVended(azure, map[string]string{store.PropAzureToken + "other.dfs.core.windows.net": "t"}))
}
