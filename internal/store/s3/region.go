package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	endpoints "github.com/aws/smithy-go/endpoints"
)

const regionLookupTimeout = 10 * time.Second

var errNoRegion = errors.New("no S3 region is set: set storage.s3.region or AWS_REGION")

// bucketRegionResolver sends each request to the region of its bucket. The SDK signs for the region
// of the resolved endpoint.
type bucketRegionResolver struct {
	next    s3.EndpointResolverV2
	client  aws.HTTPClient
	regions sync.Map // bucket name to region
}

// ResolveEndpoint implements s3.EndpointResolverV2.
func (r *bucketRegionResolver) ResolveEndpoint(ctx context.Context, params s3.EndpointParameters) (endpoints.Endpoint, error) {
	region, err := r.regionOf(ctx, aws.ToString(params.Bucket))
	if err != nil {
		return endpoints.Endpoint{}, fmt.Errorf("%w (%w)", errNoRegion, err)
	}
	params.Region = &region
	return r.next.ResolveEndpoint(ctx, params) //nolint:wrapcheck // The SDK names the operation.
}

// regionOf asks AWS for a bucket's region, which it reports even when it rejects an unsigned request.
func (r *bucketRegionResolver) regionOf(ctx context.Context, bucket string) (string, error) {
	cached, _ := r.regions.Load(bucket)
	if region, ok := cached.(string); ok {
		return region, nil
	}

	ctx, cancel := context.WithTimeout(ctx, regionLookupTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, "https://s3.amazonaws.com/"+url.PathEscape(bucket), http.NoBody)
	if err != nil {
		return "", fmt.Errorf("create region request: %w", err)
	}
	resp, err := r.client.Do(req)
	if err != nil {
		return "", fmt.Errorf("look up the bucket's region: %w", err)
	}
	_ = resp.Body.Close()

	region := resp.Header.Get("X-Amz-Bucket-Region")
	if region == "" {
		return "", fmt.Errorf("AWS reports no region for bucket %s; for another object store, set its endpoint", bucket)
	}
	r.regions.Store(bucket, region)
	return region, nil
}
