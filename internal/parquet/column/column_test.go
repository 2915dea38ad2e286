package column

import (
	"bytes"
	"encoding/binary"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

func testOptions() Options {
	return Options{
		Codecs: parquet.NewCodecPool(parquet.Zstd, 1), Codec: parquet.Zstd, Buffers: &Buffers{},
		SmallPageBytes: 16 << 10, PageBytes: 1 << 20, PageRows: 20_000, DictionaryBytes: 1 << 20,
	}
}

func optional(t parquet.Type) parquet.ColumnDescriptor {
	return parquet.ColumnDescriptor{Type: t, MaxDef: 1}
}

func plainLong(v int) string { return string(binary.LittleEndian.AppendUint64(nil, uint64(v))) }

// entry is a pair of levels and the PLAIN value, if any.
type entry struct {
	def, rep int
	value    string
}

func vectorOf(desc parquet.ColumnDescriptor, entries []entry) *Vector {
	v := NewVector(desc)
	for _, e := range entries {
		if desc.MaxRep > 0 {
			v.rep = append(v.rep, byte(e.rep))
		}
		if e.def < desc.MaxDef {
			v.slots, v.hasNulls = append(v.slots, nullSlot|uint32(e.def)), true
			continue
		}
		v.slots = append(v.slots, uint32(v.values.len()))
		v.values.add([]byte(e.value))
	}
	return v
}

func entriesOf(v *Vector) (entries []entry) {
	for i, slot := range v.slots {
		e := entry{def: int(slot &^ nullSlot)}
		if slot < nullSlot {
			e = entry{def: v.desc.MaxDef, value: string(v.values.value(slot))}
		}
		if v.desc.MaxRep > 0 {
			e.rep = int(v.rep[i])
		}
		entries = append(entries, e)
	}
	return entries
}

// longs returns an optional INT64 column. Negative values become nulls.
func longs(rows int, value func(row int) int) *Vector {
	entries := make([]entry, rows)
	for i := range entries {
		if v := value(i); v >= 0 {
			entries[i] = entry{def: 1, value: plainLong(v)}
		}
	}
	return vectorOf(optional(parquet.Int64), entries)
}

// asInput selects all rows of a chunk.
func asInput(t testing.TB, desc parquet.ColumnDescriptor, out *Output, o Options) Input {
	t.Helper()
	source, err := NewSource(bytes.Join(out.Pieces, nil), &parquet.ColumnMetaData{Codec: out.Codec, NumValues: out.Values}, desc, out.Rows, o)
	require.NoError(t, err)
	return Input{Source: source, Rows: Selection{To: out.Rows}, Summary: parquet.Summary{Unknown: true}}
}

func encodeInput(t testing.TB, v *Vector, o Options) Input {
	t.Helper()
	out, err := Encode(v, &Decisions{}, o)
	require.NoError(t, err)
	return asInput(t, v.desc, out, o)
}

func decodeInput(t testing.TB, desc parquet.ColumnDescriptor, in Input, o Options) *Vector {
	t.Helper()
	v := NewVector(desc)
	require.NoError(t, v.Append(in, o, math.MaxInt64))
	return v
}
