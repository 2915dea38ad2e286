package store

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// Supported FileIO properties. Other Iceberg clients use the same names.
const (
	propEndpoint        = "s3.endpoint"
	propRegion          = "s3.region"
	propClientRegion    = "client.region"
	propAccessKeyID     = "s3.access-key-id"
	propSecretKey       = "s3.secret-access-key"
	propSessionToken    = "s3.session-token"
	propTokenExpiresAt  = "s3.session-token-expires-at-ms"
	propExpirationTime  = "expiration-time" // of any token from Apache Polaris
	propPathStyle       = "s3.path-style-access"
	propVirtualStyle    = "s3.force-virtual-addressing"
	propCompat          = "s3.compat-mode"
	propRemoteSigning   = "s3.remote-signing-enabled"
	propDeleteEnabled   = "s3.delete-enabled"
	propEncryption      = "s3.sse.type"
	propEncryptionKey   = "s3.sse.key"
	propGoogleToken     = "gcs.oauth2.token"
	propGoogleExpiresAt = "gcs.oauth2.token-expires-at"
	propAzureToken      = "adls.sas-token."              // followed by the account
	propAzureExpiresAt  = "adls.sas-token-expires-at-ms" // optionally followed by a dot and the account
)

// IsCredentialProperty reports whether a FileIO property holds credentials or selects how requests
// are authenticated.
func IsCredentialProperty(name string) bool {
	return slices.ContainsFunc([]string{
		propAccessKeyID, propSecretKey, propSessionToken, propRemoteSigning,
		"adls.sas-token", "adls.connection-string.", "adls.auth.", "adls.client-id",
		propGoogleToken, "gcs.no-auth",
	}, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// withProperties returns o with its empty fields filled from FileIO properties. The operator's
// credentials take precedence over remote signing, which takes precedence over vended credentials.
// The access key, secret key and session token always come from the same source.
//
// This ranks the options above the properties, for every catalog. Here a vended property looks like the
// operator's, so package rest removes those that would override a profile, a role or another property.
func (o S3Options) withProperties(props map[string]string) (S3Options, error) {
	if o.AccessKeyID == "" {
		o.signer = signerEndpoint(props)
	}
	setIfEmpty(&o.Endpoint, props[propEndpoint])
	setIfEmpty(&o.Region, props[propRegion])
	setIfEmpty(&o.Region, props[propClientRegion])

	// Vended credentials already belong to a role, and are not allowed to assume another.
	if isVended := o.AccessKeyID == "" && props[propSessionToken] != ""; !isVended && o.signer == "" {
		o.role = parseS3Role(props)
	}
	if o.AccessKeyID == "" && o.signer == "" && props[propAccessKeyID] != "" {
		o.AccessKeyID, o.SecretAccessKey = props[propAccessKeyID], props[propSecretKey]
		o.SessionToken = props[propSessionToken]
		if o.SecretAccessKey == "" {
			return o, fmt.Errorf("the property %s is set without %s", propAccessKeyID, propSecretKey)
		}
	}

	if o.URLStyle == StyleAuto {
		switch {
		case isTrue(props[propVirtualStyle]):
			o.URLStyle = StyleVirtual
		case isTrue(props[propPathStyle]), props[propVirtualStyle] != "":
			o.URLStyle = StylePath
		case props[propPathStyle] != "":
			o.URLStyle = StyleVirtual
		}
	}
	o.Interop = o.Interop || isTrue(props[propCompat])

	var err error
	if o.properties, err = parseS3Properties(props); err != nil {
		return o, err
	}
	err = o.setEncryption(props)
	return o, err
}

// setEncryption applies the catalog's encryption settings for new objects, like Iceberg's S3FileIO.
// Customer-provided keys (SSE-C) are unsupported: they must accompany every request, including reads.
func (o *S3Options) setEncryption(props map[string]string) error {
	switch kind := strings.ToLower(props[propEncryption]); kind {
	case "", "none":
	case "s3":
		o.sse = types.ServerSideEncryptionAes256
	case "kms":
		o.sse, o.sseKey = types.ServerSideEncryptionAwsKms, props[propEncryptionKey]
	case "dsse-kms":
		o.sse, o.sseKey = types.ServerSideEncryptionAwsKmsDsse, props[propEncryptionKey]
	default:
		return fmt.Errorf("the catalog requires %s=%s, which is not supported: use none, s3, kms or dsse-kms", propEncryption, kind)
	}
	return nil
}

// kmsKey returns the KMS key ID for a request, or nil to use the default key.
func (o *S3Options) kmsKey() *string {
	if o.sseKey == "" {
		return nil
	}
	return &o.sseKey
}

func setIfEmpty(dst *string, v string) {
	if *dst == "" {
		*dst = v
	}
}

func isTrue(v string) bool {
	b, err := strconv.ParseBool(strings.ToLower(v))
	return err == nil && b
}

func isFalse(v string) bool {
	b, err := strconv.ParseBool(strings.ToLower(v))
	return err == nil && !b
}

// tokenExpiration returns when vended S3 credentials expire, or the zero time if that is unknown.
func tokenExpiration(props map[string]string) time.Time {
	return parseUnixMilli(cmp.Or(props[propTokenExpiresAt], props[propExpirationTime]))
}

// parseUnixMilli parses a Unix time in milliseconds. It returns the zero time for invalid input.
func parseUnixMilli(s string) time.Time {
	ms, err := strconv.ParseInt(s, 10, 64)
	if err != nil || ms <= 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}
