package rowsort

import (
	"bytes"

	"github.com/apache/arrow-go/v18/arrow"
)

// Checker verifies that a sequence of batches is sorted. It is ready to use once Order is set. It
// is not safe for concurrent use.
type Checker struct {
	Order Order
	last  []byte
	rows  int64
}

// Check returns the index of the first row that sorts before its predecessor, or -1 if there is
// none. Indexes start at zero and continue across batches.
func (c *Checker) Check(rec arrow.RecordBatch) (int64, error) {
	if len(c.Order.Keys) == 0 {
		return -1, nil
	}
	k, err := c.Order.encodeKeys(rec)
	if err != nil {
		return -1, err
	}

	for row := range k.Ends {
		key := k.At(row)
		prev := c.last
		if row > 0 {
			prev = k.At(row - 1)
		}
		if c.rows+int64(row) > 0 && bytes.Compare(prev, key) > 0 {
			return c.rows + int64(row), nil
		}
	}

	if n := len(k.Ends); n > 0 {
		c.last = append(c.last[:0], k.At(n-1)...)
		c.rows += int64(n)
	}
	return -1, nil
}
