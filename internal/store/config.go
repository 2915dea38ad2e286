package store

import "strings"

// Config holds the complete FileIO properties for each location prefix, because a catalog can vend different
// credentials for each. The empty prefix matches every location. A Config is not modified once it is in use.
type Config map[string]map[string]string

// PrefixOf returns the longest prefix that matches a file or a directory.
func (c Config) PrefixOf(location string) (longest string) {
	for prefix := range c {
		if len(withS3Scheme(prefix)) > len(withS3Scheme(longest)) && strings.HasPrefix(withS3Scheme(location)+"/", withS3Scheme(prefix)) {
			longest = prefix
		}
	}
	return longest
}

// For returns the properties of a location.
func (c Config) For(location string) map[string]string { return c[c.PrefixOf(location)] }

// withS3Scheme replaces the aliases of the scheme s3.
func withS3Scheme(location string) string {
	if scheme := SchemeOf(location); isS3(scheme) {
		return "s3" + location[len(scheme):]
	}
	return location
}
