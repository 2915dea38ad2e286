package storetest

import (
	"context"
	"errors"
	"net/url"

	icebergio "github.com/apache/iceberg-go/io"

	"compactor/internal/store"
	"compactor/internal/store/backends"
)

type storeKey struct{}

// Context returns a context in which iceberg-go's own catalogs and tables access files through s. Fixtures
// need it to create tables on an object store.
func Context(ctx context.Context, s *backends.Store) context.Context {
	return context.WithValue(ctx, storeKey{}, s)
}

func init() {
	for _, scheme := range []string{"s3", "s3a", "s3n", "gs", "abfs", "abfss", "wasb", "wasbs", "file", ""} {
		icebergio.Unregister(scheme)
		icebergio.Register(scheme, newFileIO)
	}
}

func newFileIO(ctx context.Context, location *url.URL, props map[string]string) (icebergio.IO, error) {
	if s, ok := ctx.Value(storeKey{}).(*backends.Store); ok {
		return s.FS(ctx, props), nil
	}
	if store.IsLocal(location.String()) {
		return icebergio.LocalFS{}, nil
	}
	return nil, errors.New("create FileIO: the context has no store; use storetest.Context")
}
