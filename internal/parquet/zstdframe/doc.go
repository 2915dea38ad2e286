// Package zstdframe writes the zstd frames for which the zstd library has no option. They are ordinary frames, which
// RFC 8878 describes.
//
// [Prepend] adds bytes to a frame without decoding it. An [Encoder] compresses pages whose structure is known, and so
// need not search every byte for matches.
package zstdframe
