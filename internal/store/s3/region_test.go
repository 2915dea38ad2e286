package s3

import (
	"net/http"
	"testing"

	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/stretchr/testify/require"
)

func TestBucketRegionResolver_SignsForTheBucketsRegion(t *testing.T) {
	t.Parallel()
	var requests []*http.Request
	client := smithyhttp.ClientDoFunc(func(req *http.Request) (*http.Response, error) {
		requests = append(requests, req)
		resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: http.NoBody}
		if req.URL.Path == "/lake" {
			resp.Header.Set("X-Amz-Bucket-Region", "eu-west-1")
		}
		return resp, nil
	})
	api := s3.New(s3.Options{
		Region: "us-east-1", HTTPClient: client, Credentials: credentials.NewStaticCredentialsProvider("id", "secret", ""),
		EndpointResolverV2: &bucketRegionResolver{next: s3.NewDefaultEndpointResolverV2(), client: client},
	})

	for range 2 {
		_, err := api.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: new("lake"), Key: new("key")})
		require.NoError(t, err)
	}
	require.Len(t, requests, 3, "the region is looked up once")
	require.Equal(t, "lake.s3.eu-west-1.amazonaws.com", requests[2].URL.Host)
	require.Contains(t, requests[2].Header.Get("Authorization"), "/eu-west-1/s3/")

	_, err := api.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: new("missing"), Key: new("key")})
	require.ErrorContains(t, err, "AWS_REGION")
}
