package column

import (
	"slices"

	"compactor/internal/parquet"
)

// Every reader supports PLAIN and dictionary encoding, and Iceberg Java writes nothing else by default. Each of the
// other encodings is rejected by some reader. An output therefore has one only if the table asks for it, or if all
// rows had it before.

// SpecialEncodings returns the encodings of a chunk's values that not every reader supports, according to its footer.
func SpecialEncodings(m *parquet.ColumnMetaData) parquet.EncodingSet {
	listed := parquet.SetOf(m.Encodings...)
	special := listed & parquet.SetOf(parquet.DeltaBinaryPacked, parquet.DeltaLengthByteArray, parquet.DeltaByteArray, parquet.ByteStreamSplit)

	// The list also has RLE for levels. Only Booleans use it for values.
	hasRLEPages := slices.ContainsFunc(m.EncodingStats, func(s parquet.PageEncodingStats) bool { return s.Encoding == parquet.RLE })
	if m.Type == parquet.Boolean && (hasRLEPages || !listed.Has(parquet.Plain)) {
		special |= parquet.SetOf(parquet.RLE)
	}
	return special
}

// allowedEncodings returns the encodings that the output's pages may have.
func (o Options) allowedEncodings() parquet.EncodingSet {
	allowed := o.SharedEncodings | parquet.SetOf(parquet.Plain, parquet.PlainDictionary, parquet.RLEDictionary)
	if o.V2 { // These are the encodings of Java's version 2 writer.
		allowed |= parquet.SetOf(parquet.RLE, parquet.DeltaBinaryPacked, parquet.DeltaByteArray)
	}
	if o.Encoding != nil {
		allowed |= parquet.SetOf(*o.Encoding)
	}
	return allowed
}

// allowsPage reports whether the output may have a data page of the given type and encoding.
func (o Options) allowsPage(desc parquet.ColumnDescriptor, kind parquet.PageType, e parquet.Encoding) bool {
	isNestedV2 := kind == parquet.DataPageV2 && desc.MaxRep > 0 // Velox and fastparquet cannot read these.
	return o.allowedEncodings().Has(e) && (o.V2 || !isNestedV2)
}

// AllowsChunk reports whether the output may have all pages of a chunk, as far as its footer shows.
func (o Options) AllowsChunk(desc parquet.ColumnDescriptor, m *parquet.ColumnMetaData) bool {
	isRejected := func(s parquet.PageEncodingStats) bool { return s.Count > 0 && !o.allowsPage(desc, s.Type, s.Encoding) }
	isUnknown := func(e parquet.Encoding) bool { return !e.IsKnown() }
	return SpecialEncodings(m)&^o.allowedEncodings() == 0 && !slices.ContainsFunc(m.Encodings, isUnknown) && !slices.ContainsFunc(m.EncodingStats, isRejected)
}

// ExpandsDeltas reports whether values in the given encodings lose a delta encoding in the output. They can then
// grow by any factor.
func (o Options) ExpandsDeltas(encodings parquet.EncodingSet) bool {
	dropped := encodings &^ o.allowedEncodings()
	return dropped.Has(parquet.DeltaBinaryPacked) || dropped.Has(parquet.DeltaByteArray)
}
