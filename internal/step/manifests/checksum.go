package manifests

import (
	"encoding/binary"
	"math/bits"

	"github.com/apache/iceberg-go"
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
)

// entryChecksum is a checksum of a set of manifest entries, which shows that a merge has neither lost nor changed an
// entry. It is the sum of the entries' hashes modulo 2^128, so their order does not matter.
type entryChecksum struct {
	hi, lo uint64
	n      int64 // number of entries
}

// add includes one entry in the checksum. It hashes every field except the status, which a rewrite changes from added
// to existing, and the deprecated distinct counts. Partition values are hashed independently of their encoding, because
// type promotion may have changed it.
func (c *entryChecksum) add(specs manifest.Specs, e iceberg.ManifestEntry) {
	f := e.DataFile()
	b := make([]byte, 0, 512)
	b = appendNumbers(b, e.SnapshotID(), e.SequenceNum(), int64(f.ContentType()), int64(f.SpecID()), f.Count(), f.FileSizeBytes())
	b = binary.LittleEndian.AppendUint64(b, manifest.HashStatistics(f))
	b = appendNumbers(b, f.SplitOffsets()...)
	b = appendNumbers(b, f.EqualityFieldIDs()...)
	b = appendNumbers(b, noneOrOne(f.SortOrderID())...)
	for _, optional := range []*int64{e.FileSequenceNum(), f.FirstRowID(), f.ContentOffset(), f.ContentSizeInBytes()} {
		b = appendNumbers(b, noneOrOne(optional)...)
	}

	partition := partition.Key(specs[int(f.SpecID())].PartitionSpec, f.Partition())
	b = appendStrings(b, f.FilePath(), string(f.FileFormat()), partition, string(f.KeyMetadata()))
	b = appendStrings(b, noneOrOne(f.ReferencedDataFile())...)

	sum := xxh3.Hash128(b)
	c.merge(entryChecksum{hi: sum.Hi, lo: sum.Lo, n: 1})
}

// merge includes all entries of o in c.
func (c *entryChecksum) merge(o entryChecksum) {
	lo, carry := bits.Add64(c.lo, o.lo, 0)
	hi, _ := bits.Add64(c.hi, o.hi, carry)
	c.lo = lo
	c.hi = hi
	c.n += o.n
}

// appendNumbers appends a list of numbers to b, the input of a hash. The length comes first, so that [1], [2, 3] and
// [1, 2], [3] hash differently.
func appendNumbers[T int | int64](b []byte, list ...T) []byte {
	b = binary.AppendVarint(b, int64(len(list)))
	for _, n := range list {
		b = binary.AppendVarint(b, int64(n))
	}
	return b
}

// appendStrings appends a list of strings to b, the input of a hash. The list and each string start with their length,
// so that adjacent values cannot be confused.
func appendStrings(b []byte, list ...string) []byte {
	b = binary.AppendVarint(b, int64(len(list)))
	for _, s := range list {
		b = append(binary.AppendVarint(b, int64(len(s))), s...)
	}
	return b
}

// noneOrOne returns an optional value as a list: empty for nil, and otherwise with *p as its only element.
func noneOrOne[T any](p *T) []T {
	if p == nil {
		return nil
	}
	return []T{*p}
}
