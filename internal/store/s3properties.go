package store

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// Property names from Iceberg Java's S3FileIOProperties.
const (
	propStorageClass = "s3.write.storage-class"
	propWriteTags    = "s3.write.tags." // followed by the tag key
	propACL          = "s3.acl"
	propAcceleration = "s3.acceleration-enabled"
	propDualStack    = "s3.dualstack-enabled"
)

// s3Properties holds S3 settings that only FileIO properties can set. It must stay comparable,
// because it is part of the key under which clients are cached.
type s3Properties struct {
	storageClass types.StorageClass
	acl          types.ObjectCannedACL
	tags         string // encoded as a URL query
	accelerate   bool
	dualStack    bool
	proxyURI     string
}

func parseS3Properties(props map[string]string) (s3Properties, error) {
	tags := url.Values{}
	for name, value := range props {
		if key, ok := strings.CutPrefix(name, propWriteTags); ok {
			tags.Set(key, value)
		}
	}

	p := s3Properties{
		// The store validates the class: S3-compatible stores define their own.
		storageClass: types.StorageClass(props[propStorageClass]),
		acl:          types.ObjectCannedACL(props[propACL]),
		tags:         strings.ReplaceAll(tags.Encode(), "+", "%20"),
		accelerate:   isTrue(props[propAcceleration]),
		dualStack:    isTrue(props[propDualStack]),
		proxyURI:     props[propProxyURI],
	}
	if p.acl != "" && !slices.Contains(p.acl.Values(), p.acl) {
		return p, fmt.Errorf("invalid catalog property %s=%s: use one of %v", propACL, p.acl, p.acl.Values())
	}
	return p, nil
}

// tagging returns the x-amz-tagging header of new objects, or nil if there are no tags.
func (p s3Properties) tagging() *string {
	if p.tags == "" {
		return nil
	}
	return &p.tags
}

// selectEndpoint chooses among AWS's own endpoints. A custom endpoint takes precedence.
func (p s3Properties) selectEndpoint(o *s3.Options) {
	if o.BaseEndpoint != nil {
		return
	}
	o.UseAccelerate = p.accelerate
	if p.dualStack {
		o.EndpointOptions.UseDualStackEndpoint = aws.DualStackEndpointStateEnabled
	}
}

// UnsupportedProperty reports whether a FileIO property changes what Iceberg Java reads or writes, or
// with which identity, but has no effect here. If so, advice tells the operator what to do instead.
// Properties that only tune performance are not reported.
func UnsupportedProperty(name, value string) (advice string, unsupported bool) {
	switch name {
	case "s3.write.table-tag-enabled", "s3.write.namespace-tag-enabled":
		return "new objects only get the tags in s3.write.tags.*", isTrue(value)
	case "s3.checksum-enabled":
		return "uploads carry no Content-MD5 header", isTrue(value)
	case "s3.cross-region-access-enabled", "s3.use-arn-region-enabled":
		return "set storage.s3.region to the bucket's region", isTrue(value)
	case "s3.access-grants.enabled", "glue.lakeformation-enabled":
		return "give compactor's credentials direct access to the bucket", isTrue(value)
	case "s3.chunked-encoding-enabled":
		return "set s3.compat-mode=true if the store rejects uploads", isFalse(value)
	case "client.legacy-md5-plugin-enabled":
		return "set s3.compat-mode=true if the store rejects uploads", isTrue(value)
	case "client.factory", "s3.client-factory-impl", "client.credentials-provider", "client.assume-role.arn":
		return "configure the role or credential process in an AWS profile and set storage.s3.profile", value != ""
	case "http-client.proxy-endpoint":
		return "set HTTPS_PROXY", value != ""
	}

	switch {
	case strings.HasPrefix(name, "s3.delete.tags."):
		return "objects are not tagged for deletion; set s3.delete-enabled=false to keep them", true
	case strings.HasPrefix(name, "s3.access-points."):
		return "give compactor's credentials direct access to the bucket", true
	}
	return "", false
}
