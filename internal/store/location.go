package store

import (
	"cmp"
	"net/url"
	"path"
	"path/filepath"
	"strings"
)

const schemeFile = "file"

func isS3(scheme string) bool { return scheme == "s3" || scheme == "s3a" || scheme == "s3n" }

// SchemeOf returns the lowercase URI scheme of a location, or "" for a bare path. A colon that is not
// followed by an authority is part of the file name, except in the form file:/path.
func SchemeOf(location string) string {
	scheme, rest, found := strings.Cut(location, ":")
	if !found || scheme == "" || strings.ContainsAny(scheme, `/\`) {
		return ""
	}

	scheme = strings.ToLower(scheme)
	if strings.HasPrefix(rest, "//") || (scheme == schemeFile && strings.HasPrefix(rest, "/")) {
		return scheme
	}
	return ""
}

// IsLocal reports whether location is a file URI or a bare path.
func IsLocal(location string) bool {
	scheme := SchemeOf(location)
	return scheme == schemeFile || scheme == ""
}

// IsInTableBucket reports whether location belongs to a table of Amazon S3 Tables, by the suffix that Amazon reserves for
// their buckets. Such a bucket encrypts every object as its table specifies, and accepts no other key. It supports neither
// listings, copies nor deletes.
func IsInTableBucket(location string) bool {
	root, _ := SplitLocation(location)
	return isS3(SchemeOf(root)) && strings.HasSuffix(root, "--table-s3")
}

// LocalRoot is the root that SplitLocation returns for local paths.
const LocalRoot = "file://"

// SplitLocation returns a root, such as s3://bucket, and a key. Both are equal for equivalent
// spellings of a location.
func SplitLocation(location string) (root, key string) {
	scheme, rest, found := strings.Cut(location, "://")
	if !found {
		return splitLocalPath(strings.TrimPrefix(location, "file:"))
	}

	authority, key, _ := strings.Cut(rest, "/")
	scheme = strings.ToLower(scheme)
	switch scheme {
	case "s3", "s3a", "s3n":
		scheme = "s3"
	case "file":
		return splitLocalPath(cmp.Or(rest[len(authority):], "/"))
	case "abfs", "abfss", "wasb", "wasbs":
		container, host, _ := strings.Cut(authority, "@")
		account, _, _ := strings.Cut(host, ".")
		scheme = "abfs"
		authority = container + "@" + account
	}
	return scheme + "://" + authority, key
}

// SpellRoot turns a root that SplitLocation has returned into one that requests can use. Only an Azure root changes,
// because it has lost its scheme and domain. They are taken from like, a location in the same kind of store. For
// example, abfs://a@b and abfss://c@d.dfs.core.windows.net/t give abfss://a@b.dfs.core.windows.net.
func SpellRoot(root, like string) string {
	account, isAzure := strings.CutPrefix(root, "abfs://")
	if likeRoot, _ := SplitLocation(like); !isAzure || !strings.HasPrefix(likeRoot, "abfs://") {
		return root
	}

	scheme, rest, _ := strings.Cut(like, "://")
	authority, _, _ := strings.Cut(rest, "/")
	if _, domain, hasDomain := strings.Cut(authority, "."); hasDomain {
		account += "." + domain
	}
	return scheme + "://" + account
}

// splitLocalPath splits a cleaned local path.
func splitLocalPath(p string) (root, key string) {
	// These searches are several times faster than path.Clean, and run for every manifest entry.
	isClean := path.IsAbs(p) && !strings.HasSuffix(p, "/") && !strings.HasSuffix(p, ".") && !strings.Contains(p, "//") && !strings.Contains(p, "./")
	if !isClean {
		p = path.Clean(p)
	}
	return LocalRoot, strings.TrimPrefix(p, "/")
}

// IsInDirectory reports whether location is dir or is inside it. It ignores repeated slashes and follows
// symbolic links, but "a%20b" and "a b" are different directories.
//
// It errs toward true, so it may keep a file but must never permit a delete. That requires comparing the
// exact keys from SplitLocation.
func IsInDirectory(location, dir string) bool {
	return NewDirectory(location).IsIn(NewDirectory(dir))
}

// MayBeInDirectory is like IsInDirectory, but also ignores URL escapes. Writers that treat locations as URLs,
// such as iceberg-go, put the files of the directory "a b" in "a%20b".
func MayBeInDirectory(location, dir string) bool {
	return NewDirectory(location).MayBeIn(NewDirectory(dir))
}

// Directory is a location that is prepared for many comparisons like those of IsInDirectory.
type Directory struct {
	// Each form has a trailing slash. resolved is empty unless the directory exists locally.
	spelled, unescaped, resolved string
}

// NewDirectory normalizes a location and resolves its symbolic links.
func NewDirectory(location string) (d Directory) {
	if location == "" {
		return d
	}

	root, key := SplitLocation(location)
	key = path.Clean("/" + key)
	d.spelled = root + strings.TrimSuffix(key, "/") + "/"
	d.unescaped = Unescape(d.spelled)
	if root == LocalRoot {
		if resolved, err := filepath.EvalSymlinks(key); err == nil {
			d.resolved = strings.TrimSuffix(resolved, "/") + "/"
		}
	}
	return d
}

// ResolveLinks returns the path to which the symbolic links in a local location lead. It returns location itself if it
// is not local. Of a file that does not exist, it resolves the directory.
func ResolveLinks(location string) string {
	if !IsLocal(location) {
		return location
	}
	_, key := SplitLocation(absolute(location))
	if resolved, err := filepath.EvalSymlinks("/" + key); err == nil {
		return resolved
	}
	if dir, err := filepath.EvalSymlinks(path.Dir("/" + key)); err == nil {
		return path.Join(dir, path.Base(key))
	}
	return location
}

// IsIn reports whether d is parent or is inside it.
func (d Directory) IsIn(parent Directory) bool {
	isInAsSpelled := parent.spelled != "" && strings.HasPrefix(d.spelled, parent.spelled)
	isInAsResolved := parent.resolved != "" && strings.HasPrefix(d.resolved, parent.resolved)
	return isInAsSpelled || isInAsResolved
}

// MayBeIn is like IsIn, but also ignores URL escapes.
func (d Directory) MayBeIn(parent Directory) bool {
	return d.IsIn(parent) || (parent.unescaped != "" && strings.HasPrefix(d.unescaped, parent.unescaped))
}

// Unescape returns a path as a client that treats it as a URL sees it. A path that is no valid URL is unchanged.
func Unescape(p string) string {
	if !strings.Contains(p, "%") {
		return p
	}
	if unescaped, err := url.PathUnescape(p); err == nil {
		return unescaped
	}
	return p
}
