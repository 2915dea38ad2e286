package rest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"

	icerest "github.com/apache/iceberg-go/catalog/rest"
	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/google/uuid"

	"compactor/internal/catalog"
	"compactor/internal/catalog/httpapi"
	"compactor/internal/store"
)

// clientManaged is Lakekeeper's header value for declining delegation. Without it, Lakekeeper vends or
// signs even if the header is absent. Other catalogs, such as Polaris, reject the value.
const clientManaged = "client-managed"

// delegationPolicy makes the operator's storage credentials take precedence over the catalog's. It
// stops requests from asking for vended credentials: iceberg-go always asks, and a catalog that cannot
// vend them, or not to this principal, may then fail the request. It also discards credentials that
// the catalog sends anyway. The zero value changes nothing.
type delegationPolicy struct {
	s3, azure, gcs bool                    // stores for which the operator supplied credentials
	isRequired     bool                    // the operator's header asks for delegation
	decline        string                  // the header value that declines delegation; "" omits the header
	sigV4          aws.CredentialsProvider // nil unless catalog.sigv4 is set
}

func newDelegationPolicy(o catalog.Options) delegationPolicy {
	// An explicit header takes precedence. Declining selects the default credentials of every store,
	// such as an instance role.
	for name, value := range o.Catalog.Properties {
		if !strings.EqualFold(name, "header."+httpapi.DelegationHeader) {
			continue
		}
		if value != "" && !strings.EqualFold(value, clientManaged) {
			return delegationPolicy{isRequired: true}
		}
		return delegationPolicy{s3: true, azure: true, gcs: true, decline: value}
	}

	s := o.Storage
	storageProfile := s.S3.Profile != "" && !o.Catalog.SigV4 // With SigV4, the profile may be for the catalog alone.
	return delegationPolicy{
		s3:    s.S3.AccessKeyID != "" || storageProfile || o.Catalog.Properties[store.PropAccessKeyID] != "" || store.RoleARN(o.Catalog.Properties) != "",
		azure: s.Azure.HasCredentials(),
		gcs:   s.GCS.CredentialsFile != "" || s.GCS.NoAuth,
	}
}

func (p delegationPolicy) declines() bool { return p.s3 || p.azure || p.gcs }

// isLakekeeper recognizes Lakekeeper by its configuration, which has a page size and uses the
// warehouse's UUID as the path prefix.
func isLakekeeper(config map[string]string) bool {
	return uuid.Validate(config["prefix"]) == nil && config["rest-page-size"] != ""
}

// discardDelegated removes the catalog's credentials and remote signing from a FileIO configuration,
// for the stores that have the operator's credentials. It restores the values in operator.
//
// The store ranks its options above all properties, but only this package knows who set a property.
func (p delegationPolicy) discardDelegated(config, operator map[string]string) {
	declined := map[string]bool{"s3": p.s3, "adls": p.azure, "gcs": p.gcs}
	for name := range config {
		if family, _, _ := strings.Cut(name, "."); !declined[family] || !store.IsCredentialProperty(name) {
			continue
		}
		if value, ok := operator[name]; ok {
			config[name] = value
		} else {
			delete(config, name)
		}
	}
}

// neededFor reports whether a table must be loaded again with delegation, because the operator's
// credentials are for a different kind of store than location.
func (p delegationPolicy) neededFor(location string) bool {
	if !p.declines() {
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

// isVendingRejected recognizes the responses of Apache Polaris if its storage has no STS, or if the principal may
// load a table but not receive credentials. Other failures do not count: a table's owner could provoke them
// to obtain the job's own identity.
func isVendingRejected(err error) bool {
	return (errors.Is(err, icerest.ErrBadRequest) && strings.Contains(err.Error(), "Credential vending was requested")) ||
		(errors.Is(err, icerest.ErrForbidden) && strings.Contains(err.Error(), "LOAD_TABLE_WITH_READ_DELEGATION"))
}

type delegationKey struct{}

// withDelegation returns a context whose requests ask for delegation or decline it, regardless of the policy.
func withDelegation(ctx context.Context, isWanted bool) context.Context {
	return context.WithValue(ctx, delegationKey{}, isWanted)
}

// sigV4Scope captures the region and service of a SigV4 Authorization header.
var sigV4Scope = regexp.MustCompile(`^AWS4-HMAC-SHA256 .*/([^/]*)/([^/]*)/aws4_request`)

// apply returns req, or a copy that declines delegation if the policy says so. A request of LoadHeader
// always declines it, and gets its own query.
func (p delegationPolicy) apply(req *http.Request) (*http.Request, error) {
	ctx := req.Context()
	load := headerLoadOf(req)
	isWanted, isSet := ctx.Value(delegationKey{}).(bool)
	if !isSet {
		isWanted = !p.declines()
	}
	if isWanted && load == nil {
		return req, nil
	}

	declined := req.Clone(ctx)
	if load != nil {
		declined.URL.RawQuery = load.query
	}
	declined.Header.Del(httpapi.DelegationHeader)
	if p.decline != "" {
		declined.Header.Set(httpapi.DelegationHeader, p.decline)
	}
	scope := sigV4Scope.FindStringSubmatch(req.Header.Get("Authorization"))
	switch {
	case scope == nil:
		return declined, nil
	case p.sigV4 == nil:
		return req, nil // A property enabled SigV4, with credentials that only iceberg-go has.
	}

	// The signature covered the original request.
	credentials, err := p.sigV4.Retrieve(ctx)
	if err == nil {
		err = v4.NewSigner().SignHTTP(ctx, credentials, declined, req.Header.Get(payloadHashHeader), scope[2], scope[1], time.Now())
	}
	if err != nil {
		return nil, fmt.Errorf("sign catalog request: %w", err)
	}
	return declined, nil
}
