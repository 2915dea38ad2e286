//go:build interop

package interop

import (
	"bytes"
	"encoding/binary"
	"io"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"compactor/internal/config"
	"compactor/internal/testing/tabletest"
)

// DuckDB deletes single rows of a file, far too few to cause a rewrite. Each has a unique value, which is also the
// column's upper bound. After the time that inspect gives, no object of the lake has that value.
func (s *simulation) planErasure() {
	const deletedRows = 4
	people := s.create(byDuckDB, "shop.people")

	rows := map[int]int{}
	for range 200 {
		maps.Copy(rows, s.newRows(people, "append"))
	}
	for i := range deletedRows {
		id := people.lastID - i
		value := (deletedRows-i)<<58 + s.random.IntN(1<<57)
		rows[id] = value

		s.between(2+15*i, 16+15*i, func() {
			s.call(nil, "delete", people.name, id)
			delete(people.rows, id)
			require.NotEmpty(s.t, s.findValue(value), "a delete leaves the value in storage")

			report := s.operator.run("inspect", people.name)
			total, err := config.ParseDuration(report.table(people.name).Erasure.Total)
			require.NoError(s.t, err, report.output)
			s.on(s.day+int(time.Duration(total)/(24*time.Hour)), func() {
				require.Empty(s.t, s.findValue(value), "day %d: objects with the value of row %d", s.day, id)
			})
		})
	}
	s.call(nil, "write", people.writer, people.name, "append", rows)
	maps.Copy(people.rows, rows)
}

// findValue returns the keys of all objects that have a value, in binary or as text. It decompresses Avro and Parquet.
func (s *simulation) findValue(value int) (keys []string) {
	client := s3Client(s.lake)
	for key := range s.lake.Objects(s.t, "") {
		object, err := client.GetObject(s.t.Context(), &s3.GetObjectInput{Bucket: &s.lake.Bucket, Key: &key})
		require.NoError(s.t, err)
		raw, err := io.ReadAll(object.Body)
		require.NoError(s.t, err)
		require.NoError(s.t, object.Body.Close())

		switch {
		case bytes.HasPrefix(raw, []byte("Obj\x01")):
			raw = tabletest.DecompressAvro(s.t, raw)
		case bytes.HasPrefix(raw, []byte("PAR1")):
			raw = append(raw, s.parquetValues(raw)...)
		}
		if bytes.Contains(raw, binary.LittleEndian.AppendUint64(nil, uint64(value))) || bytes.Contains(raw, []byte(strconv.Itoa(value))) {
			keys = append(keys, key)
		}
	}
	return keys
}

// parquetValues returns all values of a Parquet file as text.
func (s *simulation) parquetValues(raw []byte) string {
	table, err := pqarrow.ReadTable(s.t.Context(), bytes.NewReader(raw), nil, pqarrow.ArrowReadProperties{}, memory.DefaultAllocator)
	require.NoError(s.t, err)
	defer table.Release()

	var text strings.Builder
	for i := range int(table.NumCols()) {
		for _, chunk := range table.Column(i).Data().Chunks() {
			text.WriteString(chunk.String())
		}
	}
	return text.String()
}
