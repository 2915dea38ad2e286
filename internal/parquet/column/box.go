package column

import (
	"encoding/binary"
	"math"
)

// Box is the bounding box of geometries in the X and Y dimensions. The zero value is empty.
type Box struct {
	MinX, MinY, MaxX, MaxY float64
	HasPoints              bool
	// Unknown is set if a geometry could not be parsed.
	Unknown bool
}

// Union extends b to cover o.
func (b *Box) Union(o Box) {
	b.Unknown = b.Unknown || o.Unknown
	if o.HasPoints {
		b.addPoint(o.MinX, o.MinY)
		b.addPoint(o.MaxX, o.MaxY)
	}
}

func (b *Box) addPoint(x, y float64) {
	switch {
	case math.IsNaN(x) || math.IsNaN(y): // An empty point has both. Otherwise the other coordinate would count.
		b.Unknown = b.Unknown || math.IsNaN(x) != math.IsNaN(y)
	case b.HasPoints:
		b.MinX = min(b.MinX, x)
		b.MinY = min(b.MinY, y)
		b.MaxX = max(b.MaxX, x)
		b.MaxY = max(b.MaxY, y)
	default:
		b.MinX = x
		b.MinY = y
		b.MaxX = x
		b.MaxY = y
		b.HasPoints = true
	}
}

// addGeometry extends b to cover a geometry in ISO well-known binary. Libraries allocate whatever its counts claim.
func (b *Box) addGeometry(wkb []byte) {
	const point, lineString, polygon, lastCollection = 1, 2, 3, 7
	var order binary.ByteOrder = binary.BigEndian
	take := func(size int) []byte {
		if len(wkb) < size {
			b.Unknown = true
			wkb = make([]byte, size)
		}
		taken := wkb[:size]
		wkb = wkb[size:]
		return taken
	}
	count := func() uint32 { return order.Uint32(take(4)) }
	addPoints := func(n uint32, dimensions int) {
		for ; n > 0 && !b.Unknown; n-- {
			p := take(8 * dimensions)
			b.addPoint(math.Float64frombits(order.Uint64(p)), math.Float64frombits(order.Uint64(p[8:])))
		}
	}

	// The members of a collection simply follow its header.
	for len(wkb) > 0 && !b.Unknown {
		order = binary.BigEndian
		if take(1)[0] == 1 {
			order = binary.LittleEndian
		}
		code := count()
		switch kind, dimensions := code%1000, 2+int(code/1000+1)/2; {
		case code >= 4000 || kind == 0 || kind > lastCollection:
			b.Unknown = true
		case kind == point:
			addPoints(1, dimensions)
		case kind == lineString:
			addPoints(count(), dimensions)
		case kind == polygon:
			for rings := count(); rings > 0 && !b.Unknown; rings-- {
				addPoints(count(), dimensions)
			}
		default:
			count()
		}
	}
}
