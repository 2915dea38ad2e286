package column

import "golang.org/x/sys/unix"

const minHugePageBufferBytes = 8 << 20

// adviseHugePages asks for transparent huge pages behind a new, large buffer. A permutation reads
// such buffers at random, and with small pages nearly every read would miss the TLB.
func adviseHugePages(buffer []byte) {
	if len(buffer) >= minHugePageBufferBytes {
		_ = unix.Madvise(buffer, unix.MADV_HUGEPAGE) // Only speed depends on it.
	}
}
