package catalog

import "context"

type readLimitKey struct{}

// WithReadLimit returns a context in which LoadTable fails with store.ErrReadLimit instead of reading
// more than limit bytes. It bounds the memory of loading a table whose size is not yet known. The limit
// travels in the context because nothing else passes through iceberg-go's REST client to its transport.
func WithReadLimit(ctx context.Context, limit int64) context.Context {
	return context.WithValue(ctx, readLimitKey{}, limit)
}

// ReadLimit returns the limit that WithReadLimit set, if any.
func ReadLimit(ctx context.Context) (limit int64, ok bool) {
	limit, ok = ctx.Value(readLimitKey{}).(int64)
	return limit, ok
}
