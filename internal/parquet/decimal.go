package parquet

import "fmt"

// ResizeDecimal sign-extends or shortens a big-endian two's complement integer to width bytes. It
// fails if the value does not fit.
func ResizeDecimal(v []byte, width int) ([]byte, error) {
	if len(v) == 0 {
		return nil, fmt.Errorf("%w: empty decimal value", ErrCorrupt)
	}

	sign := byte(0)
	if v[0] >= 0x80 {
		sign = 0xff
	}
	out := make([]byte, width)
	for i := range out {
		out[i] = sign
	}

	extra := len(v) - width
	for i := range max(0, extra) {
		if v[i] != sign {
			return nil, fmt.Errorf("%w: decimal of length %d overflows length %d", ErrCorrupt, len(v), width)
		}
	}
	if extra > 0 {
		v = v[extra:]
		if (v[0] >= 0x80) != (sign == 0xff) {
			return nil, fmt.Errorf("%w: decimal of length %d overflows length %d", ErrCorrupt, len(v)+extra, width)
		}
	}
	copy(out[width-len(v):], v)
	return out, nil
}
