package catalog

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"compactor/internal/store"
)

const delegationHeader = "X-Iceberg-Access-Delegation"

// delegationPolicy decides whether requests ask the catalog for vended credentials. iceberg-go always
// asks, and a catalog that cannot vend credentials, or not to this principal, may then fail the request.
// The zero value leaves requests unchanged.
type delegationPolicy struct {
	s3, azure, gcs bool                    // stores for which the operator supplied credentials
	sigV4          aws.CredentialsProvider // nil unless catalog.sigv4 is set
}

func newDelegationPolicy(o Options) delegationPolicy {
	// An explicit header takes precedence. An empty one disables delegation for every store.
	for name, value := range o.Catalog.Properties {
		if strings.EqualFold(name, "header."+delegationHeader) {
			disabled := value == ""
			return delegationPolicy{s3: disabled, azure: disabled, gcs: disabled}
		}
	}

	s := o.Storage
	storageProfile := s.S3.Profile != "" && !o.Catalog.SigV4 // With SigV4, the profile may be for the catalog alone.
	return delegationPolicy{
		s3:    s.S3.AccessKeyID != "" || storageProfile || o.Catalog.Properties[propAccessKeyID] != "" || store.RoleARN(o.Catalog.Properties) != "",
		azure: s.Azure != store.AzureOptions{Endpoint: s.Azure.Endpoint},
		gcs:   s.GCS.CredentialsFile != "" || s.GCS.NoAuth,
	}
}

func (p delegationPolicy) omitsHeader() bool { return p.s3 || p.azure || p.gcs }

// neededFor reports whether a table must be loaded again with delegation, because the operator's
// credentials are for a different kind of store than location.
func (p delegationPolicy) neededFor(location string) bool {
	if !p.omitsHeader() {
		return false
	}
	switch scheme, _, _ := strings.Cut(strings.ToLower(location), "://"); scheme {
	case "s3", "s3a", "s3n":
		return !p.s3
	case "abfs", "abfss", "wasb", "wasbs":
		return !p.azure
	case "gs":
		return !p.gcs
	}
	return false
}

type delegationKey struct{}

// withDelegation returns a context whose requests keep the delegation header.
func withDelegation(ctx context.Context) context.Context {
	return context.WithValue(ctx, delegationKey{}, true)
}

// sigV4Scope captures the region and service of a SigV4 Authorization header.
var sigV4Scope = regexp.MustCompile(`^AWS4-HMAC-SHA256 .*/([^/]*)/([^/]*)/aws4_request`)

// apply returns req, or a copy without the delegation header if the policy omits it.
func (p delegationPolicy) apply(req *http.Request) (*http.Request, error) {
	ctx := req.Context()
	if !p.omitsHeader() || ctx.Value(delegationKey{}) != nil {
		return req, nil
	}

	stripped := req.Clone(ctx)
	stripped.Header.Del(delegationHeader)
	scope := sigV4Scope.FindStringSubmatch(req.Header.Get("Authorization"))
	switch {
	case scope == nil:
		return stripped, nil
	case p.sigV4 == nil:
		return req, nil // A property enabled SigV4, with credentials that only iceberg-go has.
	}

	// The signature covered the removed header.
	credentials, err := p.sigV4.Retrieve(ctx)
	if err == nil {
		err = v4.NewSigner().SignHTTP(ctx, credentials, stripped, req.Header.Get("X-Amz-Content-Sha256"), scope[2], scope[1], time.Now())
	}
	if err != nil {
		return nil, fmt.Errorf("sign catalog request: %w", err)
	}
	return stripped, nil
}
