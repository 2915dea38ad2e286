package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"time"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/sync/semaphore"

	"compactor/internal/backoff"
)

const maxBackoff = 8 * time.Second

// s3API is the subset of the S3 client that s3Backend uses.
type s3API interface {
	s3.ListObjectsV2APIClient
	s3.ListMultipartUploadsAPIClient
	HeadObject(ctx context.Context, in *s3.HeadObjectInput, o ...func(*s3.Options)) (*s3.HeadObjectOutput, error)
	GetObject(ctx context.Context, in *s3.GetObjectInput, o ...func(*s3.Options)) (*s3.GetObjectOutput, error)
	PutObject(ctx context.Context, in *s3.PutObjectInput, o ...func(*s3.Options)) (*s3.PutObjectOutput, error)
	DeleteObject(ctx context.Context, in *s3.DeleteObjectInput, o ...func(*s3.Options)) (*s3.DeleteObjectOutput, error)
	DeleteObjects(ctx context.Context, in *s3.DeleteObjectsInput, o ...func(*s3.Options)) (*s3.DeleteObjectsOutput, error)
	CreateMultipartUpload(ctx context.Context, in *s3.CreateMultipartUploadInput, o ...func(*s3.Options)) (*s3.CreateMultipartUploadOutput, error)
	UploadPart(ctx context.Context, in *s3.UploadPartInput, o ...func(*s3.Options)) (*s3.UploadPartOutput, error)
	UploadPartCopy(ctx context.Context, in *s3.UploadPartCopyInput, o ...func(*s3.Options)) (*s3.UploadPartCopyOutput, error)
	CompleteMultipartUpload(ctx context.Context, in *s3.CompleteMultipartUploadInput, o ...func(*s3.Options)) (*s3.CompleteMultipartUploadOutput, error)
	AbortMultipartUpload(ctx context.Context, in *s3.AbortMultipartUploadInput, o ...func(*s3.Options)) (*s3.AbortMultipartUploadOutput, error)
}

// s3Backend accesses one endpoint with one set of credentials. It also serves Azure, through the
// azureAPI adapter.
type s3Backend struct {
	api         s3API
	retryer     aws.Retryer
	opts        S3Options
	clock       *serverClock
	smallObject int64
	partSize    int64
	concurrency int
	listPages   int // pages in flight per listing
	backoff     *retry.ExponentialJitterBackoff
	copies      copySupport
	equalParts  bool // all parts of an upload except the last must have the same size
	// noBatchDelete is set once the endpoint has rejected DeleteObjects as unsupported.
	noBatchDelete atomic.Bool
}

// AWSConfig loads the region, credentials and profile from the Store's options and the AWS default
// chain. Catalogs that sign with SigV4 also use this configuration.
func (s *Store) AWSConfig(ctx context.Context) (aws.Config, error) {
	return loadAWSConfig(ctx, s.opts.S3)
}

func loadAWSConfig(ctx context.Context, o S3Options) (aws.Config, error) {
	credentialClient := awshttp.NewBuildableClient().WithTimeout(o.credentialTimeout()) // S3 requests use another client.
	loadOptions := []func(*config.LoadOptions) error{
		config.WithHTTPClient(credentialClient),
		config.WithEndpointCredentialOptions(func(eo *endpointcreds.Options) { eo.HTTPClient = credentialClient }),
	}
	if o.Region != "" {
		loadOptions = append(loadOptions, config.WithRegion(o.Region))
	}
	if o.Profile != "" {
		loadOptions = append(loadOptions, config.WithSharedConfigProfile(o.Profile))
	}
	if o.AccessKeyID != "" {
		loadOptions = append(loadOptions, config.WithCredentialsProvider(
			credentials.NewStaticCredentialsProvider(o.AccessKeyID, o.SecretAccessKey, o.SessionToken)))
	}

	cfg, err := config.LoadDefaultConfig(ctx, loadOptions...)
	if err != nil {
		return cfg, fmt.Errorf("load AWS configuration: %w", err)
	}
	return cfg, nil
}

// newS3Backend creates an S3 client. If vended is not nil, it replaces the credentials in o.
func newS3Backend(ctx context.Context, o S3Options, s *Store, vended *VendedCredentials) (*s3Backend, error) {
	cfg, err := loadAWSConfig(ctx, o)
	if err != nil {
		return nil, err
	}
	httpClient, err := withProxy(s.http, o.properties.proxyURI)
	if err != nil {
		return nil, err
	}

	// Unlike cfg, an S3 client also knows AWS_ENDPOINT_URL_S3 and the profile's services section.
	customEndpoint := o.Endpoint != "" || s3.NewFromConfig(cfg).Options().BaseEndpoint != nil
	lookUpRegion := cfg.Region == "" && !customEndpoint
	if lookUpRegion && o.signer != "" {
		return nil, errNoRegion
	}
	if cfg.Region == "" {
		cfg.Region = "us-east-1"
	}
	if o.role.arn != "" {
		cfg.Credentials = o.role.assume(cfg)
	}

	cfg.Retryer = func() aws.Retryer { return newRetryer(o.MaxAttempts, s.opts.RetryThrottled) }
	if vended != nil {
		cache, standard := aws.NewCredentialsCache(vended), cfg.Retryer
		cfg.Credentials = cache
		cfg.Retryer = func() aws.Retryer {
			return renewingRetryer{RetryerV2: standard().(aws.RetryerV2), vended: vended, cache: cache}
		}
	}

	clock := &serverClock{}
	client := &limitedClient{store: s, http: httpClient, clock: clock}
	if o.unsignedClient != nil {
		client.http, cfg.Credentials = o.unsignedClient, aws.AnonymousCredentials{}
	}
	cfg.HTTPClient = client
	if o.signer != "" {
		if err := enableRemoteSigning(&cfg, o.signer, s.opts.Sign, client); err != nil {
			return nil, err
		}
	}

	api := s3.NewFromConfig(cfg, func(so *s3.Options) {
		if o.Endpoint != "" {
			so.BaseEndpoint = aws.String(strings.TrimRight(o.Endpoint, "/"))
		}
		if lookUpRegion {
			so.EndpointResolverV2 = &bucketRegionResolver{next: s3.NewDefaultEndpointResolverV2(), client: httpClient}
		}
		o.properties.selectEndpoint(so)
		so.APIOptions = append(so.APIOptions, addRetryHistory)
		so.UsePathStyle = o.URLStyle == StylePath || (o.URLStyle == StyleAuto && customEndpoint)
		// Responses to range requests have no checksum to validate.
		so.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		if o.Interop || o.signer != "" {
			so.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
		}
		if o.Interop {
			so.APIOptions = append(so.APIOptions, leaveAcceptEncodingUnsigned)
		}
	})
	return s.newBackend(api, api.Options().Retryer, o, clock), nil
}

func (s *Store) newBackend(api s3API, retryer aws.Retryer, o S3Options, clock *serverClock) *s3Backend {
	return &s3Backend{
		api: api, retryer: retryer, opts: o, clock: clock,
		smallObject: s.opts.SmallObject, partSize: s.opts.PartSize, concurrency: s.opts.Concurrency,
		listPages:  max(1, s.opts.MaxRequests/requestsPerListPage),
		backoff:    retry.NewExponentialJitterBackoff(maxBackoff),
		equalParts: strings.Contains(o.Endpoint, ".r2.cloudflarestorage.com"),
		copies:     copySupport{slots: semaphore.NewWeighted(maxConcurrentCopies)},
	}
}

// Open fetches the first block of the object, which is all of a small object.
func (b *s3Backend) Open(ctx context.Context, path string) (icebergio.File, error) {
	return openHead(ctx, b, path, b.smallObject)
}

// OpenTail reads the object's last block.
func (b *s3Backend) OpenTail(ctx context.Context, path string, size int64) (icebergio.File, string, error) {
	return openTail(ctx, b, path, size)
}

func (b *s3Backend) Stat(ctx context.Context, path string) (Object, error) {
	loc, err := parseS3Object(path)
	if err != nil {
		return Object{}, err
	}
	out, err := b.api.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &loc.bucket, Key: &loc.key})
	if err != nil {
		return Object{}, translateError(err)
	}

	o := Object{Path: path, Size: aws.ToInt64(out.ContentLength), ModTime: aws.ToTime(out.LastModified)}
	if id := aws.ToString(out.VersionId); id != "null" { // A delete replaces the null version while versioning is suspended.
		o.VersionID = id
	}
	return o, nil
}

// waitBeforeRetry sleeps before attempt n+1. It returns early if ctx is done.
func (b *s3Backend) waitBeforeRetry(ctx context.Context, n int, err error) error {
	d, derr := b.backoff.BackoffDelay(n, err)
	if derr != nil {
		return fmt.Errorf("compute backoff: %w", derr)
	}
	return backoff.Wait(ctx, d)
}

// errObjectReplaced is returned when an object was replaced while it was being read.
var errObjectReplaced = &storageError{kind: fs.ErrInvalid, err: errors.New("the object was replaced while it was read")}
