// Package s3 accesses Amazon S3 and compatible object stores. It adds batch deletes, copies of whole objects,
// object versions and the cleanup of unfinished uploads to package remote.
package s3

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/logging"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"compactor/internal/store"
	"compactor/internal/store/remote"
	"compactor/internal/store/transport"
	"compactor/internal/textfile"
)

// Backend accesses one endpoint with one set of credentials.
type Backend struct {
	*remote.Backend

	client        *client
	noBatchDelete atomic.Bool // the endpoint has rejected DeleteObjects as unsupported
}

// Connector creates backends, and reuses those with equal settings. It is safe for concurrent use.
type Connector struct {
	Options store.Options // with defaults
	Pool    *transport.Pool

	backends backendCache
	regions  sync.Map // see regionRouter
}

type backendCache struct {
	mu         sync.Mutex
	bySettings map[settings]*Backend
}

// maxCachedBackends is needed because each set of vended credentials has its own settings.
const maxCachedBackends = 64

// Backend returns the backend for a table's FileIO properties. If vended is nil, any credentials in props
// are never renewed.
func (c *Connector) Backend(ctx context.Context, props map[string]string, vended *VendedCredentials) (*Backend, error) {
	o, err := newSettings(c.Options.S3, props)
	if err != nil {
		return nil, err
	}

	cache := &c.backends
	if usesVended := c.Options.S3.AccessKeyID == "" && o.AccessKeyID != ""; usesVended && vended != nil && vended.canExpire() {
		cache = &vended.backends
		o.AccessKeyID = ""
		o.SecretAccessKey = ""
		o.SessionToken = ""
	} else {
		vended = nil
	}

	cache.mu.Lock()
	defer cache.mu.Unlock()
	if b, ok := cache.bySettings[o]; ok {
		return b, nil
	}

	var proxy *url.URL
	if o.proxyURI != "" {
		proxy, err = url.Parse(o.proxyURI)
		if err != nil || proxy.Host == "" || (proxy.Scheme != "http" && proxy.Scheme != "https") {
			return nil, fmt.Errorf("invalid catalog property %s: use a URL such as http://proxy:3128", propProxyURI) // The value may contain a password.
		}
	}
	cfg, err := LoadAWSConfig(ctx, o.S3Options)
	if err != nil {
		return nil, err
	}
	if o.forbidsAmazon && customEndpointOf(cfg, o) == "" {
		return nil, store.CheckDefaultEndpoint(props, store.PropEndpoint)
	}
	b, err := c.newBackend(cfg, o, c.Pool.HTTP(proxy), vended)
	if err != nil {
		return nil, err
	}

	if cache.bySettings == nil || len(cache.bySettings) >= maxCachedBackends {
		cache.bySettings = map[settings]*Backend{}
	}
	cache.bySettings[o] = b
	return b, nil
}

// Unsigned returns a backend for an S3-compatible API. httpClient authenticates its requests, unless vended is
// not nil. Each attempt then carries the current Google token of vended.
func (c *Connector) Unsigned(ctx context.Context, endpoint string, httpClient *http.Client, vended *VendedCredentials) (*Backend, error) {
	o := store.S3Options{Endpoint: endpoint, Region: "auto", URLStyle: store.StylePath, Interop: true, MaxAttempts: c.Options.S3.MaxAttempts}
	cfg, err := LoadAWSConfig(ctx, o)
	if err != nil {
		return nil, err
	}
	cfg.Credentials = aws.AnonymousCredentials{}
	if vended != nil {
		cfg.APIOptions = append(cfg.APIOptions, vended.addBearerToken)
	}
	return c.newBackend(cfg, settings{S3Options: o}, httpClient, vended)
}

// LoadAWSConfig loads the region, credentials and profile from o and the AWS default chain.
func LoadAWSConfig(ctx context.Context, o store.S3Options) (aws.Config, error) {
	roots, err := transport.RootCAs(o.CACert)
	if err != nil {
		return aws.Config{}, err
	}

	// S3 requests use another client.
	credentialClient := awshttp.NewBuildableClient().WithTimeout(o.CredentialTimeout()).
		WithTransportOptions(func(t *http.Transport) { t.TLSClientConfig.RootCAs = roots })
	loadOptions := []func(*config.LoadOptions) error{
		config.WithHTTPClient(credentialClient),
		config.WithEndpointCredentialOptions(func(eo *endpointcreds.Options) { eo.HTTPClient = credentialClient }),
		config.WithAPIOptions([]func(*middleware.Stack) error{stopAtCertificateError}),
		config.WithLogger(logging.Nop{}), // The default writes plain text to stderr.
		config.WithRegion(o.Region),
		config.WithSharedConfigProfile(o.Profile),
	}
	if path := os.Getenv("AWS_CA_BUNDLE"); path != "" { // The SDK would read it without a limit, and reject a byte order mark.
		bundle, err := textfile.Read(path)
		if err != nil {
			return aws.Config{}, fmt.Errorf("read AWS_CA_BUNDLE: %w", err)
		}
		loadOptions = append(loadOptions, config.WithCustomCABundle(bytes.NewReader(bundle)))
	}
	if o.AccessKeyID != "" {
		loadOptions = append(loadOptions, config.WithCredentialsProvider(
			credentials.NewStaticCredentialsProvider(o.AccessKeyID, o.SecretAccessKey, o.SessionToken)))
	}

	cfg, err := config.LoadDefaultConfig(ctx, loadOptions...)
	if err != nil {
		return cfg, fmt.Errorf("load AWS configuration: %w", err)
	}
	if aws.IsCredentialsProvider(cfg.Credentials, &ec2rolecreds.Provider{}) {
		cfg.Credentials = instanceRole{cfg.Credentials}
	}
	return cfg, nil
}

// instanceRole is the end of the default chain: the SDK asks the EC2 metadata service if it finds nothing else.
type instanceRole struct{ provider aws.CredentialsProvider }

// Retrieve reports a missing service or role as ErrNoAWSCredentials. It drops the service's error, which would
// pass for a response of the object store. The error of a busy service stays, so that the request is retried.
func (r instanceRole) Retrieve(ctx context.Context) (aws.Credentials, error) {
	found, err := r.provider.Retrieve(ctx)
	if err != nil && ctx.Err() == nil && !transport.IsThrottled(store.HTTPStatus(err)) {
		return found, store.ErrNoAWSCredentials
	}
	return found, err //nolint:wrapcheck // A wrapper passes errors through.
}

// customEndpointOf returns the endpoint that replaces Amazon's, or "".
func customEndpointOf(cfg aws.Config, o settings) string {
	// Unlike cfg, an S3 client also knows AWS_ENDPOINT_URL_S3 and the profile's services section.
	return cmp.Or(o.Endpoint, aws.ToString(s3.NewFromConfig(cfg).Options().BaseEndpoint))
}

// newBackend creates an S3 client. If vended is not nil, it replaces the credentials in cfg, unless they are anonymous.
func (c *Connector) newBackend(cfg aws.Config, o settings, httpClient *http.Client, vended *VendedCredentials) (*Backend, error) {
	endpoint := customEndpointOf(cfg, o)
	customEndpoint := endpoint != ""
	if cfg.Region == "" && !customEndpoint && o.signer != "" { // A catalog signs only for its bucket's region.
		return nil, errors.New("no S3 region is set: set storage.s3.region or AWS_REGION")
	}
	cfg.Region = cmp.Or(cfg.Region, "us-east-1")
	if o.role.arn != "" {
		cfg.Credentials = o.role.assume(cfg)
	}

	cfg.Retryer = func() aws.Retryer { return newRetryer(o.MaxAttempts, c.Options.RetryThrottled) }
	if vended != nil {
		cache := aws.NewCredentialsCache(vended)
		standard := cfg.Retryer
		if _, isUnsigned := cfg.Credentials.(aws.AnonymousCredentials); !isUnsigned {
			cfg.Credentials = cache
		}
		cfg.Retryer = func() aws.Retryer {
			return renewingRetryer{RetryerV2: standard().(aws.RetryerV2), vended: vended, cache: cache}
		}
	}

	limited := c.Pool.Limit(httpClient)
	cfg.HTTPClient = limited
	if o.signer != "" {
		if err := enableRemoteSigning(&cfg, o.signer, c.Options.Sign, limited); err != nil {
			return nil, err
		}
	}

	router := &regionRouter{next: s3.NewDefaultEndpointResolverV2(), regions: &c.regions}
	router.api = s3.NewFromConfig(cfg, func(so *s3.Options) {
		if o.Endpoint != "" {
			so.BaseEndpoint = aws.String(strings.TrimRight(o.Endpoint, "/"))
		}
		so.EndpointResolverV2 = router
		if so.BaseEndpoint == nil { // These choose among AWS's own endpoints.
			so.UseAccelerate = o.accelerate
			if o.dualStack {
				so.EndpointOptions.UseDualStackEndpoint = aws.DualStackEndpointStateEnabled
			}
		}
		so.APIOptions = append(so.APIOptions, addRetryHistory, router.addTo, leaveAcceptEncodingUnsigned)
		so.UsePathStyle = o.URLStyle == store.StylePath || (o.URLStyle == store.StyleAuto && customEndpoint)
		// Responses to range requests have no checksum to validate.
		so.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		so.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired // See checksumHeaders.
	})

	needsMD5 := o.Interop || o.signer != "" || cfg.RequestChecksumCalculation == aws.RequestChecksumCalculationWhenRequired
	b := &Backend{client: &client{api: router.api, settings: o, endpoint: endpoint, needsMD5: needsMD5, server: &limited.Server}}
	b.Backend = remote.New(b.client, c.Options)
	b.HasEncryptionSetting = o.hasEncryption
	b.EqualParts = strings.Contains(endpoint, ".r2.cloudflarestorage.com")
	return b, nil
}

// leaveAcceptEncodingUnsigned sends the Accept-Encoding header without signing it. Proxies such as
// Cloudflare and Google's front end rewrite the header, so a signature that covers it never matches. Only the
// S3 client needs this: in requests to Glue, STS and REST catalogs, net/http adds the header after signing.
func leaveAcceptEncodingUnsigned(stack *middleware.Stack) error {
	const acceptEncoding = "Accept-Encoding"
	var value string // Each operation has its own stack.
	removeHeader := middleware.FinalizeMiddlewareFunc("RemoveAcceptEncoding",
		func(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (middleware.FinalizeOutput, middleware.Metadata, error) {
			if req, ok := in.Request.(*smithyhttp.Request); ok {
				value = req.Header.Get(acceptEncoding)
				req.Header.Del(acceptEncoding)
			}
			return next.HandleFinalize(ctx, in)
		})
	restoreHeader := middleware.FinalizeMiddlewareFunc("RestoreAcceptEncoding",
		func(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (middleware.FinalizeOutput, middleware.Metadata, error) {
			if req, ok := in.Request.(*smithyhttp.Request); ok && value != "" {
				req.Header.Set(acceptEncoding, value)
			}
			return next.HandleFinalize(ctx, in)
		})

	if err := stack.Finalize.Insert(removeHeader, "Signing", middleware.Before); err != nil {
		return fmt.Errorf("insert middleware: %w", err)
	}
	if err := stack.Finalize.Insert(restoreHeader, "Signing", middleware.After); err != nil {
		return fmt.Errorf("insert middleware: %w", err)
	}
	return nil
}
