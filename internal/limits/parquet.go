package limits

// parquetStructItems is the cost of a column, a row group, a column chunk or a page location, in items.
const parquetStructItems = 16

// ParquetFooter bounds the stored footer of a data or delete file.
func ParquetFooter() Limit { return Limit{Name: "Parquet footer size", Max: 32 << 20, Unit: "bytes"} }

// ParquetMetadata bounds the decoded size of the lists in a footer or a page index. It is enough for about 380,000
// column chunks.
func ParquetMetadata() Limit {
	return Limit{Name: "Parquet metadata size", Max: 128 << 20, Unit: "bytes"}
}

// ParquetListItems returns the cost of a list of n elements in Parquet's metadata, in items of a [Budget]. isLarge means
// that the elements are structs, and that the list is not inside a column chunk.
func ParquetListItems(n int, isLarge bool) int {
	if isLarge {
		return n * parquetStructItems
	}
	return n
}

// ParquetRowValues bounds the values and nulls that the lists of one row have in a page. A few bytes can declare billions.
func ParquetRowValues() Limit { return Limit{Name: "Parquet row values", Max: 1 << 24, Unit: "values"} }
