package store

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
)

// ErrReadLimit means that a document is larger than [WithReadLimit] allows.
var ErrReadLimit = errors.New("the document exceeds the read limit")

// jsonCompressionRatio is the assumed compression ratio of table metadata.
const jsonCompressionRatio = 10

type readLimitKey struct{}

// WithReadLimit returns a context in which [FS.ReadFile] fails with ErrReadLimit instead of reading
// more than limit bytes. It bounds the memory of loading a table whose size is not yet known.
func WithReadLimit(ctx context.Context, limit int64) context.Context {
	return context.WithValue(ctx, readLimitKey{}, limit)
}

// ReadLimit returns the limit that WithReadLimit set, if any.
func ReadLimit(ctx context.Context) (limit int64, ok bool) {
	limit, ok = ctx.Value(readLimitKey{}).(int64)
	return limit, ok
}

// exceedsReadLimit reports whether a file of the given size is too large once it is decompressed.
func exceedsReadLimit(ctx context.Context, name string, size int64) bool {
	limit, ok := ReadLimit(ctx)
	// Unlike metadatafile.MayBeCompressed, this sees every kind of file, so it lists the codecs.
	if slices.Contains([]string{".gz", ".zst", ".zstd"}, path.Ext(strings.TrimSuffix(name, ".metadata.json"))) {
		limit /= jsonCompressionRatio
	}
	return ok && size > limit
}
