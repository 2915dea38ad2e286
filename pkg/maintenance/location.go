package maintenance

import (
	"net/url"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/store"
)

// pathHash identifies an object in 16 bytes. A collision can only cause an orphan to be kept.
type pathHash = xxh3.Uint128

// objectPath is a location split into object store and key. Equivalent spellings yield the same
// value: the schemes s3, s3a and s3n, the Azure schemes, and the three forms of a local path. Keys
// are not unescaped, so "a%20b" and "a b" are different objects.
type objectPath struct {
	store string // For example s3://bucket, or file:// for local paths.
	key   string // Has no leading slash.
}

const localStore = store.LocalRoot

func parsePath(location string) (p objectPath) {
	p.store, p.key = store.SplitLocation(location)
	return p
}

// parseDir is like parsePath but removes trailing slashes.
func parseDir(location string) objectPath {
	p := parsePath(location)
	p.key = strings.TrimRight(p.key, "/")
	return p
}

func (p objectPath) String() string { return p.store + "/" + p.key }

// isUnder reports whether p equals dir or is inside it.
func (p objectPath) isUnder(dir objectPath) bool {
	if p.store != dir.store {
		return false
	}
	return dir.key == "" || strings.HasPrefix(p.key, dir.key) && (len(p.key) == len(dir.key) || p.key[len(dir.key)] == '/')
}

// isConfinedTo reports whether p is under one of dirs and has no "." or ".." segment, which a client
// might resolve to another directory.
func (p objectPath) isConfinedTo(dirs []objectPath) bool {
	return slices.ContainsFunc(dirs, p.isUnder) &&
		!slices.ContainsFunc(strings.Split(p.key, "/"), func(part string) bool { return part == "." || part == ".." })
}

// tableDirs returns the table's location, its write paths and the extra directories.
func tableDirs(tbl *table.Table, extra []string) []objectPath {
	var out []objectPath
	for _, f := range slices.Concat([]string{tbl.Location()}, configuredWritePaths(tbl), extra) {
		if f != "" {
			out = append(out, parseDir(f))
		}
	}
	return out
}

// objectKey returns a string that is equal for equivalent spellings of a location. See objectPath.
func objectKey(location string) string { return parsePath(location).String() }

// hash returns the exact identity of the object.
func (p objectPath) hash() pathHash {
	var buf [256]byte
	b := append(buf[:0], p.store...)
	b = append(b, '/')
	b = append(b, p.key...)
	return xxh3.Hash128(b)
}

// looseHash hashes a key while ignoring differences that some clients ignore: URL escapes, and
// repeated, leading or trailing slashes. The object store is not part of the hash.
func looseHash(key string) uint64 {
	if strings.Contains(key, "%") {
		if unescaped, err := url.PathUnescape(key); err == nil {
			key = unescaped
		}
	}
	for strings.Contains(key, "//") {
		key = strings.ReplaceAll(key, "//", "/")
	}
	return xxh3.HashString(strings.Trim(key, "/"))
}

// looseHashes returns the loose hashes by which a listed object may be referenced: its key, and its
// key prefixed with the bucket, as in a path-style URL.
func (p objectPath) looseHashes() [2]uint64 {
	_, authority, _ := strings.Cut(p.store, "://")
	return [2]uint64{looseHash(p.key), looseHash(authority + "/" + p.key)}
}

// configuredWritePaths returns the write paths set in the table's properties. The last two properties are
// deprecated names of write.data.path.
func configuredWritePaths(tbl *table.Table) []string {
	var out []string
	for _, key := range []string{table.WriteDataPathKey, table.WriteMetadataPathKey, "write.object-storage.path", "write.folder-storage.path"} {
		if v := strings.TrimRight(tbl.Properties()[key], "/"); v != "" {
			out = append(out, v)
		}
	}
	return out
}

// isUnderAny reports whether location is one of dirs or is inside one of them.
func isUnderAny(location string, dirs []string) bool {
	p := parseDir(location)
	return slices.ContainsFunc(dirs, func(f string) bool { return p.isUnder(parseDir(f)) })
}

// containsAnyDir reports whether dir equals or contains one of others.
func containsAnyDir(dir string, others []string) bool {
	return slices.ContainsFunc(others, func(o string) bool { return parseDir(o).isUnder(parseDir(dir)) })
}

func parentDir(path string) string { return path[:max(0, strings.LastIndexByte(path, '/'))] }
