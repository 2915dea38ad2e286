package store

import (
	"cmp"
	"context"
	"os"
	"time"

	"github.com/rs/zerolog"

	"compactor/internal/parallel"
)

// Addressing styles of an S3 endpoint.
const (
	StyleAuto    = ""      // path style for a custom endpoint, otherwise virtual-hosted
	StylePath    = "path"  // https://endpoint/bucket/key
	StyleVirtual = "vhost" // https://bucket.endpoint/key
)

// S3Options configures access to S3. These are the operator's settings and take precedence. Empty
// fields are filled from the catalog's FileIO properties, and then from the AWS default chain.
type S3Options struct {
	Endpoint        string // URL with scheme; empty: AWS
	Region          string // until the store names a bucket's own; empty: from the environment, or us-east-1
	AccessKeyID     string // requires SecretAccessKey; empty: vended credentials or the default chain
	SecretAccessKey string
	SessionToken    string // requires AccessKeyID
	Profile         string // a profile of the shared AWS configuration
	URLStyle        string // one of the Style constants
	CACert          string // PEM file with certificates to trust in addition to the system's; empty: AWS_CA_BUNDLE
	// Interop enables compatibility with Google's S3 interoperability API and similar services:
	// uploads are checked with MD5.
	Interop bool
	// VersionRetention is how long a versioned bucket keeps noncurrent versions, if its lifecycle rules cannot be read.
	// Zero means that this is unknown.
	VersionRetention time.Duration
	// MaxAttempts is the maximum number of attempts per request; 0 means 6.
	MaxAttempts int
	// StallTimeout is how long a request may make no progress before it fails; 0 means one minute.
	// An attempt that can be retried is abandoned sooner, and a large server-side copy later.
	StallTimeout time.Duration
}

// CredentialTimeout limits a request for a token or credentials. The request that needs them waits
// regardless of its own context.
func (o S3Options) CredentialTimeout() time.Duration { return min(15*time.Second, o.StallTimeout) }

// AzureOptions configures access to Azure Data Lake Storage. It takes precedence over the catalog's
// properties. If neither has credentials, Azure's default credential chain is used.
type AzureOptions struct {
	ConnectionString string
	AccountName      string // required with AccountKey
	AccountKey       string
	SASToken         string
	Endpoint         string // URL of the account; empty: derived from the location
	ManagedIdentity  bool
	ClientID         string // of a user-assigned managed identity
}

// HasCredentials reports whether anything but the endpoint is set.
func (o AzureOptions) HasCredentials() bool { return o != AzureOptions{Endpoint: o.Endpoint} }

// GCSOptions configures access to Google Cloud Storage through its XML API.
type GCSOptions struct {
	Endpoint        string // URL; empty: Google's
	CredentialsFile string // JSON key; empty: a vended token, or the default chain
	NoAuth          bool   // send no credentials, for emulators and public data
}

// Options configures access to all object stores. The caller is responsible for validating the values.
type Options struct {
	S3    S3Options
	Azure AzureOptions
	GCS   GCSOptions
	// SmallObject is the size of the largest object that is read in one request, in bytes; 0 means
	// 8 MiB. A larger object keeps that many bytes in memory while it is open.
	SmallObject int64
	// PartSize is the size of a part of a multipart upload and the largest object sent as one PUT,
	// in bytes. The minimum is 5 MiB; 0 means 8 MiB. An object can have at most 10,000 parts.
	PartSize int64
	// MaxRequests limits the requests in flight to all object stores; 0 means parallel.Requests. The
	// limit drops while an object store throttles requests. Local files are exempt.
	MaxRequests int
	// RequestsPerSecond limits the requests to all object stores, including retries; 0 means no limit.
	// The burst size is one second's worth. Local files are exempt.
	RequestsPerSecond int
	// BytesPerSecond limits the total traffic to and from object stores, including headers and TLS
	// overhead. It must be 0, for no limit, or at least MinBytesPerSecond. The burst size is a quarter
	// of a second's worth. Local files are exempt.
	BytesPerSecond int64
	// ManifestCacheBytes is the capacity of the in-memory cache of remote manifests and manifest
	// lists; 0 disables the cache.
	ManifestCacheBytes int64
	// Wrap, if set, decorates every backend, for example to inject faults or to trace calls.
	Wrap func(Backend) Backend
	// Sign signs S3 requests if the catalog requires remote signing (s3.remote-signing-enabled) and
	// S3 has no credentials. If Sign is nil, that combination is an error.
	Sign Signer
	// RetryThrottled retries a throttled S3 or Google Cloud Storage request for about a minute, beyond
	// S3.MaxAttempts, unless that is 1. The regular backoff of Azure's SDK is already that long.
	RetryThrottled bool
	// Lifetime, if set, bounds all requests to object stores. When it ends, they fail and are not retried,
	// even if they belong to a cleanup that ignores cancellation.
	Lifetime context.Context
	// Log receives warnings about stalled and throttled requests. The zero value discards them.
	Log zerolog.Logger
}

// Signer posts a remote signing request, as defined by the REST catalog specification, to target.
// The target is a URL or a path relative to the catalog's URI. Signer returns the body and the
// Cache-Control header of the response. If the catalog does not sign, the error is a *SignError.
type Signer func(ctx context.Context, target string, request []byte) (response []byte, cacheControl string, err error)

// MinBytesPerSecond is the minimum of Options.BytesPerSecond. It keeps the time that a connection
// waits for bandwidth well below the stall timeout.
const MinBytesPerSecond = 1 << 20

const (
	defaultSmallObject  = 8 << 20
	defaultPartSize     = 8 << 20
	defaultAttempts     = 6 // one more than the default of storage.s3.max_retries
	defaultStallTimeout = time.Minute
)

// WithDefaults returns o with the defaults of its zero fields.
func (o Options) WithDefaults() Options {
	o.SmallObject = cmp.Or(o.SmallObject, defaultSmallObject)
	o.PartSize = cmp.Or(o.PartSize, defaultPartSize)
	o.S3.MaxAttempts = cmp.Or(o.S3.MaxAttempts, defaultAttempts)
	o.S3.StallTimeout = cmp.Or(o.S3.StallTimeout, defaultStallTimeout)

	// If the file is missing, the AWS SDK reports it, and only for tables on S3.
	bundle := os.Getenv("AWS_CA_BUNDLE")
	if _, err := os.Stat(bundle); err == nil && o.S3.CACert == "" {
		o.S3.CACert = bundle
	}

	if o.Lifetime == nil {
		o.Lifetime = context.Background()
	}

	o.MaxRequests = cmp.Or(o.MaxRequests, parallel.Requests)
	if o.RequestsPerSecond > 0 {
		// Requests hold a slot while they wait for the rate limit. A long line would delay a cleanup.
		const maxWaitSeconds = 4
		o.MaxRequests = min(o.MaxRequests, maxWaitSeconds*min(o.RequestsPerSecond, o.MaxRequests))
	}
	return o
}

// Traffic counts the use of object stores, including retries. Local files cause none.
type Traffic struct {
	Requests   int64
	Downloaded int64 // bytes, including headers and TLS overhead
	Uploaded   int64 // bytes in the bodies of requests
}
