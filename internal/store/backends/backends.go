// Package backends connects a store.FS to the backend of each URI scheme.
package backends

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/aws/aws-sdk-go-v2/aws"

	"compactor/internal/avrofile"
	"compactor/internal/store"
	"compactor/internal/store/azure"
	"compactor/internal/store/gcs"
	"compactor/internal/store/local"
	"compactor/internal/store/s3"
	"compactor/internal/store/transport"
)

// Store accesses objects with one set of options. It is safe for concurrent use. All of its FS
// views share its connections and limits.
type Store struct {
	opts      store.Options
	pool      *transport.Pool
	s3        *s3.Connector
	manifests *avrofile.Cache // nil if caching is disabled
}

// New returns a Store. It sends no requests.
func New(o store.Options) (*Store, error) {
	o = o.WithDefaults()
	pool, err := transport.NewPool(o)
	if err != nil {
		return nil, err
	}

	s := &Store{opts: o, pool: pool, s3: &s3.Connector{Options: o, Pool: pool}}
	if o.ManifestCacheBytes > 0 {
		s.manifests = avrofile.NewCache(o.ManifestCacheBytes)
	}
	return s, nil
}

// Close closes idle connections. Existing FS views keep working.
func (s *Store) Close() error {
	s.pool.CloseIdle()
	return nil
}

// Server describes the object store that sent the latest response.
func (s *Store) Server() *transport.Server { return &s.pool.Server }

// AWSConfig returns the operator's AWS configuration, which catalogs that sign with SigV4 also use.
func (s *Store) AWSConfig(ctx context.Context) (aws.Config, error) {
	return s3.LoadAWSConfig(ctx, s.opts.S3)
}

// FS returns a view that is bound to ctx. It sends no requests. props holds catalog settings and vended
// credentials, never table properties, and may be nil. The Store's options take precedence over props.
func (s *Store) FS(ctx context.Context, props map[string]string) *store.FS {
	return s.TableFS(ctx, "", props, nil)
}

// TableFS is like FS, but renews S3 credentials through vended. Cached manifests are shared only among the views
// of a table. Otherwise it could refer to a manifest that was fetched with another table's credentials.
func (s *Store) TableFS(ctx context.Context, table string, props map[string]string, vended *s3.VendedCredentials) *store.FS {
	return store.NewFS(ctx, &view{store: s, table: table, props: maps.Clone(props), vended: vended, opened: map[string]store.Backend{}})
}

// view implements store.Backends. It opens each backend on first use.
type view struct {
	store  *Store
	table  string
	props  map[string]string
	vended *s3.VendedCredentials // may be nil

	mu     sync.Mutex
	opened map[string]store.Backend
}

// opener returns the function that opens the backend of a scheme, or nil if the scheme is unsupported.
func opener(scheme string) func(context.Context, *view) (store.Backend, error) {
	switch scheme {
	case "s3", "s3a", "s3n":
		return func(ctx context.Context, v *view) (store.Backend, error) {
			return v.store.s3.Backend(ctx, v.props, v.vended)
		}
	case "gs":
		return func(ctx context.Context, v *view) (store.Backend, error) { return gcs.New(ctx, v.store.s3, v.props) }
	case "abfs", "abfss", "wasb", "wasbs":
		return func(_ context.Context, v *view) (store.Backend, error) {
			return azure.New(v.store.pool, v.store.opts, v.props), nil
		}
	case "file", "":
		return func(context.Context, *view) (store.Backend, error) { return local.New(), nil }
	}
	return nil
}

// CheckScheme returns an error that wraps iceberg-go's ErrIOSchemeNotFound if location is on an unsupported
// file system.
func CheckScheme(location string) error {
	if scheme, _, found := strings.Cut(location, ":/"); found && !strings.Contains(scheme, "/") && opener(strings.ToLower(scheme)) == nil {
		return fmt.Errorf("%w for path %q (scheme: %s)", icebergio.ErrIOSchemeNotFound, location, scheme)
	}
	return nil
}

func (v *view) For(ctx context.Context, scheme string) (store.Backend, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if b, ok := v.opened[scheme]; ok {
		return b, nil
	}

	open := opener(scheme)
	if open == nil {
		return nil, fmt.Errorf("unsupported URI scheme: %q", scheme)
	}
	b, err := open(ctx, v)
	if err != nil {
		return nil, err
	}

	if wrap := v.store.opts.Wrap; wrap != nil {
		b = wrap(b)
	}
	if v.store.manifests != nil {
		b = cachingBackend{Backend: b, view: v}
	}
	v.opened[scheme] = b
	return b, nil
}

func (v *view) Properties() map[string]string { return v.props }

func (v *view) CredentialsExpiration() time.Time {
	if v.store.opts.S3.AccessKeyID != "" {
		return time.Time{}
	}
	if v.vended != nil {
		return v.vended.Expires()
	}
	return store.TokenExpiration(v.props)
}

// cachingBackend keeps the bytes of remote manifests and manifest lists in memory.
type cachingBackend struct {
	store.Backend
	view *view
}

func (b cachingBackend) Open(ctx context.Context, path string) (icebergio.File, error) {
	open := func() (icebergio.File, error) { return b.Backend.Open(ctx, path) }
	if store.IsLocal(path) || !avrofile.HasExtension(path) {
		return open()
	}
	return b.view.store.manifests.Open(b.view.table, path, open)
}
