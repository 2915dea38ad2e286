package catalog

import (
	"io/fs"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

type fakeMetastore struct{ Backend }

func (fakeMetastore) IsMetastore() bool { return true }

func TestAddHint_BlamesTheRightServer(t *testing.T) {
	c := &Catalog{backend: fakeMetastore{}}
	dial := &net.OpError{Op: "dial", Err: net.ErrClosed}
	require.ErrorContains(t, c.addHint(dial), "catalog.uri")
	require.NotContains(t, c.addHint(&fs.PathError{Op: "open", Path: "s3://b/m.json", Err: dial}).Error(), "catalog.uri")
}
