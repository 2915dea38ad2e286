package audit

import (
	"bytes"
	"encoding/binary"
	"math"

	"github.com/apache/iceberg-go"
)

// envelope holds the bounds that an entry records for a geometry column, in the X and Y dimensions.
type envelope struct {
	name         string
	lower, upper [2]float64
}

// envelopeOf returns nil unless the entry has bounds for a geometry column. The bounds of a geography may
// wrap around, and need not be attained at a vertex.
func envelopeOf(df iceberg.DataFile, field iceberg.NestedField) *envelope {
	e := &envelope{name: field.Name}
	_, lowerErr := binary.Decode(df.LowerBoundValues()[field.ID], binary.LittleEndian, &e.lower)
	_, upperErr := binary.Decode(df.UpperBoundValues()[field.ID], binary.LittleEndian, &e.upper)
	if _, isGeometry := field.Type.(iceberg.GeometryType); !isGeometry || lowerErr != nil || upperErr != nil {
		return nil
	}
	return e
}

// excludes reports whether a geometry in well-known binary has a vertex outside the envelope. It stops
// where the geometry is malformed.
func (e *envelope) excludes(wkb []byte) bool {
	const point, lineString, polygon = 1, 2, 3
	for in := bytes.NewBuffer(wkb); in.Len() > 0; {
		order := []binary.ByteOrder{binary.BigEndian, binary.LittleEndian}[in.Next(1)[0]&1]
		next := func() uint32 { return order.Uint32(append(bytes.Clone(in.Next(4)), 0, 0, 0, 0)) }

		code := next()
		lines := uint32(1)
		pointBytes := map[uint32]int{0: 16, 1: 24, 2: 24, 3: 32}[code/1000] // XY, XYZ, XYM and XYZM
		switch code % 1000 {
		case point, lineString:
		case polygon:
			lines = next()
		default: // The members of a collection follow their count.
			lines, _ = 0, next()
		}

		for ; lines > 0 && in.Len() > 0; lines-- {
			points := uint32(1)
			if code%1000 != point {
				points = next()
			}
			for ; points > 0 && pointBytes > 0 && in.Len() >= pointBytes; points-- {
				if p := in.Next(pointBytes); e.excludesCoordinate(0, order.Uint64(p)) || e.excludesCoordinate(1, order.Uint64(p[8:])) {
					return true
				}
			}
		}
	}
	return false
}

func (e *envelope) excludesCoordinate(dimension int, bits uint64) bool {
	v := math.Float64frombits(bits)
	return v < e.lower[dimension] || v > e.upper[dimension]
}
