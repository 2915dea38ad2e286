package store

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// FileIO properties that select the server of an object store.
const (
	PropEndpoint       = "s3.endpoint"
	PropGoogleHost     = "gcs.service.host"
	PropGoogleEndpoint = "gcs.endpoint"
)

// propIgnoredEndpoint, followed by the name of an endpoint property, is set by NoteIgnored.
const propIgnoredEndpoint = "compactor.ignored."

// IsAmazonEndpoint reports whether an endpoint belongs to Amazon Web Services.
func IsAmazonEndpoint(endpoint string) bool {
	return isInDomain(endpoint, "amazonaws.com") || isInDomain(endpoint, "amazonaws.com.cn")
}

// IsGoogleEndpoint reports whether an endpoint belongs to Google Cloud.
func IsGoogleEndpoint(endpoint string) bool { return isInDomain(endpoint, "googleapis.com") }

// isInDomain reports whether the host of a URL, whose scheme is optional, is domain or a name below it.
func isInDomain(address, domain string) bool {
	if !strings.Contains(address, "://") {
		address = "//" + address
	}
	u, err := url.Parse(address)
	return err == nil && strings.HasSuffix("."+strings.ToLower(u.Hostname()), "."+domain)
}

// NoteIgnored records in props that the catalog has sent a property which is not trusted. If that property names a
// server other than the provider's own, the table's requests must not go to the provider; see CheckDefaultEndpoint.
func NoteIgnored(props map[string]string, name, value string) {
	isOtherS3 := name == PropEndpoint && !IsAmazonEndpoint(value)
	isOtherGoogle := (name == PropGoogleHost || name == PropGoogleEndpoint) && !IsGoogleEndpoint(value)
	if value != "" && (isOtherS3 || isOtherGoogle) {
		props[propIgnoredEndpoint+name] = "true"
	}
}

// CheckDefaultEndpoint returns an error if a store without an endpoint must not fall back to its provider, because one
// of the named properties was ignored. The provider would get the credentials and the object names of another server.
func CheckDefaultEndpoint(props map[string]string, names ...string) error {
	i := slices.IndexFunc(names, func(name string) bool { return props[propIgnoredEndpoint+name] != "" })
	if i < 0 {
		return nil
	}
	return &Error{
		Err:    fmt.Errorf("the table's only endpoint is not trusted, because the catalog may have copied %s from the table's properties", names[i]),
		Advice: fmt.Sprintf("remove the table property %[1]s, or set %[1]s in catalog.properties", names[i]),
	}
}
