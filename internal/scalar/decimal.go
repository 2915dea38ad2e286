package scalar

import (
	"fmt"
	"math/big"

	"github.com/apache/iceberg-go"
)

// DecimalBytes returns the size of the smallest Avro fixed type that holds every value of t.
func DecimalBytes(t iceberg.DecimalType) int {
	limit := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(t.Precision())), nil)
	return minBytes(limit.Sub(limit, big.NewInt(1)))
}

// minBytes returns the length of n in two's complement.
func minBytes(n *big.Int) int {
	if n.Sign() < 0 {
		n = new(big.Int).Not(n)
	}
	return n.BitLen()/8 + 1
}

// TwosComplement returns n as size big-endian bytes. It fails if n does not fit.
func TwosComplement(n *big.Int, size int) ([]byte, error) {
	if minBytes(n) > size {
		return nil, fmt.Errorf("decimal %s does not fit in %d bytes", n, size)
	}
	if n.Sign() < 0 {
		n = new(big.Int).Add(n, new(big.Int).Lsh(big.NewInt(1), uint(8*size)))
	}
	return n.FillBytes(make([]byte, size)), nil
}
