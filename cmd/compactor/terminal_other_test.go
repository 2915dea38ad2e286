//go:build !linux

package main

import (
	"os"
	"testing"
)

func openTerminal(t *testing.T) (ptmx, tty *os.File) {
	t.Helper()
	t.Skip("needs Linux for its pseudo-terminals")
	return nil, nil
}
