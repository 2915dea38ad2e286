package audit

import (
	"fmt"
	"math/bits"
)

// The order of rows is hashed as a polynomial modulo a prime. The base is a primitive root, so no two
// positions have the same weight.
const (
	orderPrime = 1<<61 - 1
	orderBase  = 0x1e3779b97f4a7c1a
)

// Checksum is the sum of one 64-bit hash per row. A hash covers all fields of Options.Schema, and does not
// depend on how a file stores them. Moving a value to another row changes the sum. The zero value has no rows.
type Checksum struct {
	// Ordered makes the checksum depend on the order of the rows too.
	Ordered bool

	sum, order uint64
	rows       int64
}

// String returns the checksum in hexadecimal, with the row count.
func (c Checksum) String() string { return fmt.Sprintf("%016x over %d rows", c.sum^c.order, c.rows) }

// Concat returns the checksum of the rows of c, followed by those of parts. All must agree on Ordered.
func (c Checksum) Concat(parts ...Checksum) Checksum {
	for _, part := range parts {
		weight := uint64(1) // orderBase to the power of part.rows
		for n, square := part.rows, uint64(orderBase); n > 0; n, square = n/2, multiplyAdd(square, square, 0) {
			if n%2 == 1 {
				weight = multiplyAdd(weight, square, 0)
			}
		}
		c.order = multiplyAdd(c.order, weight, part.order)
		c.sum += part.sum
		c.rows += part.rows
	}
	return c
}

// sumRows returns the checksum of the rows that start at position first and are not deleted.
func (e Entry) sumRows(first int64, hashes []uint64, isOrdered bool) Checksum {
	c := Checksum{Ordered: isOrdered}
	for i, hash := range hashes {
		if e.IsDeleted != nil && e.IsDeleted(first+int64(i)) {
			continue
		}
		hash = mix(hash)
		if isOrdered {
			c.order = multiplyAdd(c.order, orderBase, hash>>3)
		}
		c.sum += hash
		c.rows++
	}
	return c
}

// multiplyAdd returns a*b + c modulo orderPrime. No argument may exceed orderPrime.
func multiplyAdd(a, b, c uint64) uint64 {
	high, low := bits.Mul64(a, b)
	n := (high<<3 | low>>61) + low&orderPrime + c
	n = n>>61 + n&orderPrime
	if n >= orderPrime {
		n -= orderPrime
	}
	return n
}
