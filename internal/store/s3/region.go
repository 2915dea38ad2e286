package s3

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	endpoints "github.com/aws/smithy-go/endpoints"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"compactor/internal/store"
	"compactor/internal/store/remote"
)

// regionRouter sends each request to the region of its bucket. It starts with the configured region, and
// repeats a request once if the store names another. Only the region's name is taken from a response, never
// an address, so a request reaches only the configured endpoint or one that the SDK derives for AWS.
type regionRouter struct {
	api     *s3.Client
	next    s3.EndpointResolverV2
	regions *sync.Map // bucketID to region
}

type bucketID struct{ endpoint, name string }

// route is the destination of an operation's latest attempt.
type route struct {
	bucket bucketID
	region string
}

type routeKey struct{}

func routeFrom(ctx context.Context) *route {
	if to, ok := ctx.Value(routeKey{}).(*route); ok {
		return to
	}
	return &route{}
}

// ResolveEndpoint implements s3.EndpointResolverV2. The SDK signs for the region of the result.
func (r *regionRouter) ResolveEndpoint(ctx context.Context, params s3.EndpointParameters) (endpoints.Endpoint, error) {
	bucket := bucketID{endpoint: aws.ToString(params.Endpoint), name: aws.ToString(params.Bucket)}
	if region, ok := r.regions.Load(bucket); ok {
		params.Region = new(region.(string))
	}
	*routeFrom(ctx) = route{bucket: bucket, region: aws.ToString(params.Region)}
	return r.next.ResolveEndpoint(ctx, params) //nolint:wrapcheck // The SDK names the operation.
}

// addTo installs the router above the SDK's retry loop, so that a redirect does not count as an attempt.
func (r *regionRouter) addTo(stack *middleware.Stack) error {
	return stack.Finalize.Add(middleware.FinalizeMiddlewareFunc("RegionRouter", r.send), middleware.Before) //nolint:wrapcheck // The SDK names the operation.
}

//nolint:wrapcheck // A middleware passes errors through.
func (r *regionRouter) send(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (middleware.FinalizeOutput, middleware.Metadata, error) {
	var to route
	ctx = context.WithValue(ctx, routeKey{}, &to)
	out, metadata, err := next.HandleFinalize(ctx, in)
	if !mayBeWrongRegion(err) || middleware.GetOperationName(ctx) == "HeadBucket" {
		return out, metadata, err
	}

	region := regionInError(err)
	if region == "" {
		region = r.lookUp(ctx, to.bucket.name)
	}
	if region == to.region || !smithyhttp.ValidHostLabel(region) || in.Request.(*smithyhttp.Request).RewindStream() != nil {
		return out, metadata, err
	}
	r.regions.Store(to.bucket, region)
	return next.HandleFinalize(ctx, in)
}

// lookUp returns a bucket's region, or "". Amazon S3 reports it even when it denies the request.
func (r *regionRouter) lookUp(ctx context.Context, bucket string) string {
	out, err := r.api.HeadBucket(ctx, &s3.HeadBucketInput{Bucket: &bucket})
	if err != nil {
		return regionInError(err)
	}
	return aws.ToString(out.BucketRegion)
}

// codeBadHead is the SDK's error code for status 400 without a body, as in the response to a HEAD request.
const codeBadHead = "BadRequest"

func mayBeWrongRegion(err error) bool {
	switch remote.ErrorCode(err) {
	case "AuthorizationHeaderMalformed", "IllegalLocationConstraintException", "InvalidRegion", codeBadHead:
		return true
	}
	status := store.HTTPStatus(err)
	return status == http.StatusMovedPermanently || status == http.StatusTemporaryRedirect
}

var expectedRegion = regexp.MustCompile(`is wrong; expecting '([^']+)'`)

// regionInError returns the region that an error response names, or "".
func regionInError(err error) string {
	if failed, ok := errors.AsType[*smithyhttp.ResponseError](err); ok {
		if region := failed.Response.Header.Get("X-Amz-Bucket-Region"); region != "" {
			return region
		}
	}
	if match := expectedRegion.FindStringSubmatch(err.Error()); match != nil {
		return match[1]
	}
	return ""
}
