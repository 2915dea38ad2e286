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
	known     *store.KnownObjects
	manifests *avrofile.Cache // nil if caching is disabled
}

// New returns a Store. It sends no requests.
func New(o store.Options) (*Store, error) {
	o = o.WithDefaults()
	pool, err := transport.NewPool(o)
	if err != nil {
		return nil, err
	}

	s := &Store{opts: o, pool: pool, s3: &s3.Connector{Options: o, Pool: pool}, known: store.NewKnownObjects()}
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

// LimitRequests lowers the limit on the requests in flight to n, which must be positive.
func (s *Store) LimitRequests(n int) { s.pool.LimitRequests(n) }

// ClearCache empties the cache of manifests, and forgets the encryption of objects.
func (s *Store) ClearCache() {
	s.known.Clear()
	if s.manifests != nil {
		s.manifests.Clear()
	}
}

// Server describes the object store that sent the latest response.
func (s *Store) Server() *transport.Server { return &s.pool.Server }

// Traffic returns the traffic to all object stores since the Store was created.
func (s *Store) Traffic() store.Traffic { return s.pool.Traffic() }

// Options returns the operator's storage settings.
func (s *Store) Options() store.Options { return s.opts }

// AWSConfig returns the operator's AWS configuration, which catalogs that sign with SigV4 also use.
func (s *Store) AWSConfig(ctx context.Context) (aws.Config, error) {
	cfg, err := s3.LoadAWSConfig(ctx, s.opts.S3)
	if cfg.Region == "" && s.opts.S3.Endpoint != "" { // Servers other than Amazon's rarely have a region of their own.
		cfg.Region = "us-east-1"
	}
	return cfg, err
}

// FS returns a view that is bound to ctx. It sends no requests. props holds catalog settings and vended
// credentials, never table properties, and may be nil. The Store's options take precedence over props.
func (s *Store) FS(ctx context.Context, props map[string]string) *store.FS {
	return s.TableFS(ctx, "", store.Config{"": maps.Clone(props)}, nil)
}

// TableFS is like FS, but renews the credentials of each prefix through vended. Cached manifests are shared
// only among the views of a table. Otherwise it could refer to a manifest that was fetched with
// another table's credentials.
func (s *Store) TableFS(ctx context.Context, table string, config store.Config, vended map[string]*s3.VendedCredentials) *store.FS {
	return store.NewFS(ctx, &view{store: s, table: table, config: config, vended: maps.Clone(vended), opened: map[[2]string]store.Backend{}}, s.known)
}

// view implements store.Backends. It opens each backend on first use.
type view struct {
	store  *Store
	table  string
	config store.Config
	vended map[string]*s3.VendedCredentials // by prefix; may be nil

	mu     sync.Mutex
	opened map[[2]string]store.Backend // by prefix and scheme
}

// opener returns the function that opens the backend of a scheme, or nil if the scheme is unsupported.
func opener(scheme string) func(ctx context.Context, v *view, prefix string) (store.Backend, error) {
	switch scheme {
	case "s3", "s3a", "s3n":
		return func(ctx context.Context, v *view, prefix string) (store.Backend, error) {
			return v.store.s3.Backend(ctx, v.config[prefix], v.vended[prefix])
		}
	case "gs":
		return func(ctx context.Context, v *view, prefix string) (store.Backend, error) {
			return gcs.New(ctx, v.store.s3, v.config[prefix], v.vended[prefix])
		}
	case "abfs", "abfss", "wasb", "wasbs":
		return func(_ context.Context, v *view, prefix string) (store.Backend, error) {
			var vended azure.VendedTokens
			if credentials := v.vended[prefix]; credentials != nil {
				vended = credentials
			}
			return azure.New(v.store.pool, v.store.opts, v.config[prefix], vended), nil
		}
	case "file", "":
		return func(context.Context, *view, string) (store.Backend, error) { return local.New(), nil }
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

func (v *view) For(ctx context.Context, prefix, scheme string) (store.Backend, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if b, ok := v.opened[[2]string{prefix, scheme}]; ok {
		return b, nil
	}

	open := opener(scheme)
	if open == nil {
		return nil, fmt.Errorf("unsupported URI scheme: %q", scheme)
	}
	b, err := open(ctx, v, prefix)
	if err != nil {
		return nil, err
	}

	if wrap := v.store.opts.Wrap; wrap != nil {
		b = wrap(b)
	}
	if v.store.manifests != nil {
		b = cachingBackend{Backend: b, view: v}
	}
	v.opened[[2]string{prefix, scheme}] = b
	return b, nil
}

func (v *view) Config() store.Config { return v.config }

func (v *view) CredentialsExpiration() time.Time {
	if v.store.opts.S3.AccessKeyID != "" {
		return time.Time{}
	}

	var first time.Time
	for prefix, props := range v.config {
		at := store.TokenExpiration(props)
		if vended := v.vended[prefix]; vended != nil {
			at = vended.Expires()
		}
		if first.IsZero() || (!at.IsZero() && at.Before(first)) {
			first = at
		}
	}
	return first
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
