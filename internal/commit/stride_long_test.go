//go:build long

package commit_test

// concurrentWriteStride is the step between the call numbers at which tests inject a write.
const concurrentWriteStride = 1

// faultStride is the step between the call numbers at which tests inject a fault.
const faultStride = 1
