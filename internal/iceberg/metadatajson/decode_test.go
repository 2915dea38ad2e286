package metadatajson

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDecode_AcceptsWhatIcebergGoAccepts(t *testing.T) {
	var into struct {
		Location string `json:"location"`
	}
	require.NoError(t, Decode([]byte("{\"location\":\"a\",\"other\":\"\xff\",\"location\":\"b\"}"), &into))
	require.Equal(t, "b", into.Location)
	require.Error(t, Decode([]byte(`{"location":"a","other":[}`), &into))
}
