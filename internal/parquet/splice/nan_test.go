package splice

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
)

func TestNaNs_AreCounted(t *testing.T) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "f", Type: iceberg.PrimitiveTypes.Float64})
	o := Options{Column: columnOptions(), CreatedBy: "compactor version 2.1.0"}
	o.Column.DictionaryBytes = 0
	raw := jsonFile(t, sc, zstdCell("plain"), 30, func(i int) string { return []string{`{"f":"NaN"}`, `{"f":1}`, `{}`}[i%3] })
	raw, w := concatenate(t, o, loadRowGroup(t, sc, raw))
	assert.Equal(t, map[int]int64{1: 10}, w.nans(), "encoded pages are counted")

	o.Column.SmallPageBytes = 0
	o.NoDictionary = true
	rg := loadRowGroup(t, sc, raw)
	_, w = concatenate(t, o, rg)
	assert.Equal(t, map[int]int64{1: 10}, w.nans(), "moved pages are counted")

	_, w = concatenate(t, o, rg.WithNaNs(map[int]int64{1: 25}))
	assert.Equal(t, map[int]int64{1: 10}, w.nans(), "the file's count may include other row groups")
	assert.Zero(t, w.metrics.Pages.Encoded)
}
