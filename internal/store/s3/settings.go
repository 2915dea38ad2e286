package s3

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/aws-sdk-go-v2/service/sts"

	"compactor/internal/store"
)

// Supported FileIO properties. Other Iceberg clients use the same names.
const (
	propRegion        = "s3.region"
	propPathStyle     = "s3.path-style-access"
	propVirtualStyle  = "s3.force-virtual-addressing"
	propCompat        = "s3.compat-mode"
	propEncryption    = "s3.sse.type"
	propEncryptionKey = "s3.sse.key"
	propStorageClass  = "s3.write.storage-class"
	propWriteTags     = "s3.write.tags." // followed by the tag key
	propACL           = "s3.acl"
	propAcceleration  = "s3.acceleration-enabled"
	propDualStack     = "s3.dualstack-enabled"
	propProxyURI      = "s3.proxy-uri"
)

// settings combines the options with FileIO properties. It must stay comparable, because it is the key under
// which backends are cached.
type settings struct {
	store.S3Options

	signer                string // remote signing endpoint; empty: sign locally
	role                  role
	accelerate, dualStack bool
	proxyURI              string
	forbidsAmazon         bool // see store.CheckDefaultEndpoint

	// These apply to new objects. If they are empty, the bucket's defaults apply.
	hasEncryption bool // s3.sse.type is set, even to none, so new objects inherit no encryption
	sse           types.ServerSideEncryption
	sseKey        string
	storageClass  types.StorageClass
	acl           types.ObjectCannedACL
	tags          string // encoded as a URL query
}

// newSettings returns the options with their empty fields filled from FileIO properties. The operator's
// credentials take precedence over remote signing, which takes precedence over vended credentials.
// The access key, secret key and session token always come from the same source.
//
// This ranks the options above the properties, for every catalog. Here a vended property looks like the
// operator's, so package rest removes those that would override a profile, a role or another property.
func newSettings(options store.S3Options, props map[string]string) (settings, error) {
	o := settings{S3Options: options}
	if o.AccessKeyID == "" {
		o.signer = signerEndpoint(props)
	}
	o.Endpoint = cmp.Or(o.Endpoint, props[store.PropEndpoint])
	o.forbidsAmazon = store.CheckDefaultEndpoint(props, store.PropEndpoint) != nil
	o.Region = cmp.Or(o.Region, props[propRegion], props[store.PropClientRegion])

	// Vended credentials already belong to a role, and are not allowed to assume another.
	if isVended := o.AccessKeyID == "" && props[store.PropSessionToken] != ""; !isVended && o.signer == "" {
		o.role = role{arn: store.RoleARN(props), sessionName: cmp.Or(props["s3.role-session-name"], props["client.role-session-name"])}
	}
	if o.AccessKeyID == "" && o.signer == "" && props[store.PropAccessKeyID] != "" {
		o.AccessKeyID = props[store.PropAccessKeyID]
		o.SecretAccessKey = props[store.PropSecretKey]
		o.SessionToken = props[store.PropSessionToken]
		if o.SecretAccessKey == "" {
			return o, fmt.Errorf("the property %s is set without %s", store.PropAccessKeyID, store.PropSecretKey)
		}
	}

	if o.URLStyle == store.StyleAuto {
		switch {
		case store.IsTrue(props[propVirtualStyle]):
			o.URLStyle = store.StyleVirtual
		case store.IsTrue(props[propPathStyle]), props[propVirtualStyle] != "":
			o.URLStyle = store.StylePath
		case props[propPathStyle] != "":
			o.URLStyle = store.StyleVirtual
		}
	}
	o.Interop = o.Interop || store.IsTrue(props[propCompat])
	o.accelerate = store.IsTrue(props[propAcceleration])
	o.dualStack = store.IsTrue(props[propDualStack])
	o.proxyURI = props[propProxyURI]

	tags := url.Values{}
	for name, value := range props {
		if key, ok := strings.CutPrefix(name, propWriteTags); ok {
			tags.Set(key, value)
		}
	}
	o.tags = encodeTags(tags)
	o.storageClass = types.StorageClass(props[propStorageClass]) // Not validated: S3-compatible stores define their own.
	o.acl = types.ObjectCannedACL(props[propACL])
	if o.acl != "" && !slices.Contains(o.acl.Values(), o.acl) {
		return o, fmt.Errorf("invalid catalog property %s=%s: use one of %v", propACL, o.acl, o.acl.Values())
	}

	// Apply the catalog's encryption settings for new objects, like Iceberg's S3FileIO. Customer-provided keys (SSE-C)
	// are unsupported: they must accompany every request, including reads.
	o.hasEncryption = props[propEncryption] != ""
	switch kind := strings.ToLower(props[propEncryption]); kind {
	case "", "none":
	case "s3":
		o.sse = types.ServerSideEncryptionAes256
	case "kms":
		o.sse = types.ServerSideEncryptionAwsKms
		o.sseKey = props[propEncryptionKey]
	case "dsse-kms":
		o.sse = types.ServerSideEncryptionAwsKmsDsse
		o.sseKey = props[propEncryptionKey]
	default:
		return o, fmt.Errorf("the catalog requires %s=%s, which is not supported: use none, s3, kms or dsse-kms", propEncryption, kind)
	}
	return o, nil
}

// role is an IAM role to assume for S3 requests. The zero value means none.
type role struct{ arn, sessionName string }

// assume returns renewable credentials of the role, which it requests with the credentials in cfg.
func (r role) assume(cfg aws.Config) *aws.CredentialsCache {
	provider := stscreds.NewAssumeRoleProvider(sts.NewFromConfig(cfg), r.arn, func(o *stscreds.AssumeRoleOptions) {
		o.RoleSessionName = cmp.Or(r.sessionName, "compactor")
	})
	return aws.NewCredentialsCache(provider, func(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = time.Minute })
}
