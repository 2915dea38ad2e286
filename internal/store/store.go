package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"sync"

	icebergio "github.com/apache/iceberg-go/io"
	"golang.org/x/time/rate"

	"compactor/internal/avrofile"
)

// Factory creates the backend of a scheme from a table's FileIO properties. These are catalog
// settings and vended credentials, never table properties.
type Factory func(ctx context.Context, props map[string]string) (Backend, error)

// Store accesses objects with one set of options. It is safe for concurrent use. All of its FS
// views share its connections and limits.
type Store struct {
	opts     Options
	http     *http.Client
	limiter  *rate.Limiter
	inFlight *inFlightLimit
	stalls   *stallPolicy
	clock    serverClock
	schemes  map[string]Factory

	stallWarning, throttleWarning requestWarning

	avroCache *avrofile.Cache // nil if caching is disabled

	mu         sync.Mutex
	s3Backends map[S3Options]*s3Backend
}

// maxClients limits the number of cached S3 clients. Each set of vended credentials needs its own.
const maxClients = 64

// New returns a Store. It sends no requests.
func New(o Options) (*Store, error) {
	o = o.withDefaults()
	client, err := newHTTPClient(o.S3, newBandwidthLimiter(o.BytesPerSecond))
	if err != nil {
		return nil, err
	}

	s := &Store{
		opts: o, http: client, s3Backends: map[S3Options]*s3Backend{},
		limiter: newRequestLimiter(o.RequestsPerSecond), inFlight: newInFlightLimit(o.MaxRequests), stalls: newStallPolicy(o),
	}
	if o.ManifestCacheBytes > 0 {
		s.avroCache = avrofile.NewCache(o.ManifestCacheBytes)
	}

	local := func(context.Context, map[string]string) (Backend, error) {
		return localBackend{}, nil
	}
	s.schemes = map[string]Factory{
		"s3": s.s3Factory, "s3a": s.s3Factory, "s3n": s.s3Factory,
		"gs": s.gcsFactory, "abfs": s.azureFactory, "abfss": s.azureFactory, "wasb": s.azureFactory, "wasbs": s.azureFactory,
		schemeFile: local, schemeBare: local,
	}
	maps.Copy(s.schemes, o.Schemes)
	return s, nil
}

// Close closes idle connections. Existing FS views keep working.
func (s *Store) Close() error {
	s.http.CloseIdleConnections()
	return nil
}

// FS returns a view that is bound to ctx. It sends no requests. props holds the FileIO properties of
// a catalog or table and may be nil. The Store's options take precedence over props. Views with the
// same settings share clients.
func (s *Store) FS(ctx context.Context, props map[string]string) *FS {
	return &FS{ctx: ctx, mux: &backendMux{store: s, props: maps.Clone(props), backends: map[string]Backend{}}}
}

// backendMux selects the backend of a path by its scheme. It creates each backend on first use.
type backendMux struct {
	store  *Store
	props  map[string]string
	vended *VendedCredentials // if nil, any credentials in props are never renewed
	scope  string             // see WithCacheScope

	mu       sync.Mutex
	backends map[string]Backend
}

// CheckScheme returns an error that wraps iceberg-go's ErrIOSchemeNotFound if location is on an unsupported
// file system.
func (s *Store) CheckScheme(location string) error {
	if u, err := url.Parse(location); err == nil && s.schemes[u.Scheme] == nil {
		return fmt.Errorf("%w for path %q (scheme: %s)", icebergio.ErrIOSchemeNotFound, location, u.Scheme)
	}
	return nil
}

var errNoBackend = errors.New("unsupported URI scheme")

func (m *backendMux) backend(ctx context.Context, path string) (Backend, error) {
	scheme := schemeOf(path)
	m.mu.Lock()
	defer m.mu.Unlock()
	if b, ok := m.backends[scheme]; ok {
		return b, nil
	}

	factory, ok := m.store.schemes[scheme]
	if !ok {
		return nil, fmt.Errorf("%w: %q", errNoBackend, scheme)
	}
	b, err := m.newBackend(ctx, factory, scheme)
	if err != nil {
		return nil, err
	}

	if m.store.opts.Wrap != nil {
		b = m.store.opts.Wrap(b)
	}
	m.backends[scheme] = b
	return b, nil
}

func (m *backendMux) newBackend(ctx context.Context, factory Factory, scheme string) (Backend, error) {
	if m.vended == nil || !isS3(scheme) || m.store.opts.Schemes[scheme] != nil {
		return factory(ctx, m.props)
	}

	b, err := m.vended.backend(ctx, m.store, m.props)
	if err != nil {
		return nil, err
	}
	if b == nil {
		return factory(ctx, m.props)
	}
	return b, nil
}

func (s *Store) s3Factory(ctx context.Context, props map[string]string) (Backend, error) {
	o, err := s.opts.S3.withProperties(props)
	if err != nil {
		return nil, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if b, ok := s.s3Backends[o]; ok {
		return b, nil
	}

	b, err := newS3Backend(ctx, o, s, nil)
	if err != nil {
		return nil, err
	}
	if len(s.s3Backends) >= maxClients {
		clear(s.s3Backends)
	}
	s.s3Backends[o] = b
	return b, nil
}
