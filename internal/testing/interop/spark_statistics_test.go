//go:build interop && spark

package interop

import (
	"encoding/base64"
	"fmt"
	"io"
	"slices"
	"strconv"
	"testing"

	"github.com/apache/datasketches-go/theta"
	"github.com/apache/iceberg-go/puffin"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// columnSketch is a column's sketch from a Puffin file, with the NDV from the table metadata.
type columnSketch struct {
	raw    []byte
	ndv    int64
	hashes []uint64
}

// statistics returns the sketches of the current snapshot by field ID.
func (h *harness) statistics(name string) map[int32]columnSketch {
	h.t.Helper()
	tbl := h.load(name)
	storage, err := tbl.FS(h.t.Context())
	require.NoError(h.t, err)

	out := map[int32]columnSketch{}
	for file := range tbl.Metadata().Statistics() {
		if file.SnapshotID != tbl.CurrentSnapshot().SnapshotID {
			continue
		}

		f, err := storage.Open(file.StatisticsPath)
		require.NoError(h.t, err)
		r, err := puffin.NewReader(f)
		require.NoError(h.t, err)
		for i, b := range r.Blobs() {
			raw, err := io.ReadAll(io.NewSectionReader(r, b.Offset, b.Length))
			require.NoError(h.t, err)
			if b.CompressionCodec != nil { // Spark compresses its blobs.
				d, err := zstd.NewReader(nil)
				require.NoError(h.t, err)
				raw, err = d.DecodeAll(raw, nil)
				require.NoError(h.t, err)
				d.Close()
			}

			sketch, err := theta.Decode(raw, theta.DefaultSeed)
			require.NoError(h.t, err)
			ndv, err := strconv.ParseInt(file.BlobMetadata[i].Properties["ndv"], 10, 64)
			require.NoError(h.t, err)
			out[b.Fields[0]] = columnSketch{raw, ndv, slices.Collect(sketch.All())}
		}
		require.NoError(h.t, f.Close())
	}
	return out
}

// In exact mode, compactor's sketches contain the same hashes as Spark's. The Java DataSketches
// library can read all of them.
func TestStatistics_MatchSpark(t *testing.T) {
	h := newHarness(t)
	h.spark("t", fmt.Sprintf(`CREATE TABLE {t} (id BIGINT, b BOOLEAN, i INT, f FLOAT, d DOUBLE, d9 DECIMAL(9,2), d18 DECIMAL(18,4), d38 DECIMAL(38,10),
		day DATE, tz TIMESTAMP, ts TIMESTAMP_NTZ, s STRING, bin BINARY, one INT, none STRING) USING iceberg
		TBLPROPERTIES ('write.metadata.path'='%s', 'write.parquet.dict-size-bytes'='20000')`, h.dataPath("t")))
	for i := range 2 {
		h.spark("t", fmt.Sprintf(`INSERT INTO {t} SELECT id, id %% 2 = 0, if(id %% 7 = 0, null, -id %% 100), id %% 50 / 4, id %% 60 / 8, (id %% 300 - 150) / 4, id %% 3000 - 1500, id %% 70 * 1e20 - 7,
			date '1969-12-25' + int(id %% 20), timestamp '1969-12-31 23:59:59' + make_dt_interval(0, 0, 0, id %% 90), timestamp_ntz '2026-12-21 00:00:00' + make_dt_interval(id %% 9),
			if(id %% 50 = 0, '', concat('käse ', id %% 4000)), unhex(hex(id %% 80)), 7, null FROM range(%d, %d)`, 15000*i, 15000*i+20000))
	}

	code, steps, log := h.compactor("t", "statistics")
	require.Zero(t, code, "%+v\n%s", steps, log)
	ours := h.statistics("t")
	h.spark("t", "CALL lake.system.compute_table_stats(table => '"+h.table("t")+"')")
	theirs := h.statistics("t")

	require.Len(t, ours, 15)
	for id, c := range ours {
		assert.Equal(t, c.ndv, h.javaEstimate(c.raw), "column %d", id)
		if id == 1 {
			assert.InEpsilon(t, 35_000, c.ndv, 5*0.0157)
			assert.InEpsilon(t, 35_000, theirs[id].ndv, 5*0.0157)
			continue
		}
		assert.Equal(t, theirs[id].hashes, c.hashes, "column %d", id)
		assert.Equal(t, theirs[id].ndv, c.ndv, "column %d", id)
	}
}

// javaEstimate returns a sketch's estimate according to the library that Spark and Trino use.
func (h *harness) javaEstimate(sketch []byte) (n int64) {
	h.t.Helper()
	require.NoError(h.t, spark.eval(h.t, fmt.Sprintf(`
import base64
jvm = spark._jvm
raw = jvm.org.apache.datasketches.memory.Memory.wrap(bytearray(base64.b64decode(%q)))
result = int(jvm.org.apache.datasketches.theta.Sketches.wrapSketch(raw).getEstimate())`, base64.StdEncoding.EncodeToString(sketch)), &n))
	return n
}
