package zstdframe

import (
	"encoding/binary"
	"slices"
)

// maxBitsPerFlush is the most bits that may be added to a bitWriter between two flushes.
const maxBitsPerFlush = 56

// bitWriter writes bits to a buffer, starting with the lowest of each byte. It is passed by value and has no slice, so that
// the compiler keeps it in registers.
type bitWriter struct {
	pending uint64
	count   uint // of the pending bits
	at      int  // in the buffer
}

// startBits returns a writer that appends up to maxBytes to dst, and the buffer to pass to it.
func startBits(dst []byte, maxBytes int) ([]byte, bitWriter) {
	const slack = 8 // A flush writes a whole word.
	return slices.Grow(dst, maxBytes+slack)[:len(dst)+maxBytes+slack], bitWriter{at: len(dst)}
}

// add adds a value that fits in n bits.
func (w bitWriter) add(value uint64, n uint) bitWriter {
	return bitWriter{pending: w.pending | value<<(w.count&63), count: w.count + n, at: w.at}
}

// flush writes the pending bits, and keeps those of an incomplete byte.
func (w bitWriter) flush(buffer []byte) bitWriter {
	binary.LittleEndian.PutUint64(buffer[w.at:w.at+8], w.pending)
	return bitWriter{pending: w.pending >> (w.count & 56), count: w.count % 8, at: w.at + int(w.count/8)}
}

// end returns the buffer up to the last bit, padded with zeros to a whole byte.
func (w bitWriter) end(buffer []byte) []byte {
	w = w.flush(buffer)
	return buffer[:w.at+int(w.count+7)/8]
}
