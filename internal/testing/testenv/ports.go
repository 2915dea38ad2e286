package testenv

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
)

// Port blocks are below Linux's ephemeral range (32768 and up), so client sockets cannot collide
// with them.
const (
	firstBlockPort = 10000
	endBlockPort   = 20000
	blockSize      = 16
)

// portBlock is a range of ports reserved for one server. A listener on the first port acts as a
// lock between test processes, and the kernel releases it when the owner dies.
type portBlock struct {
	first int
	guard net.Listener
}

// reservePorts reserves a random block of free ports.
func reservePorts() (*portBlock, error) {
	const blocks = (endBlockPort - firstBlockPort) / blockSize
	start := rand.IntN(blocks)
	for i := range blocks {
		first := firstBlockPort + (start+i)%blocks*blockSize
		guard, err := net.Listen("tcp", loopback(first))
		if err != nil {
			continue
		}
		if arePortsFree(first+1, first+blockSize) {
			return &portBlock{first: first, guard: guard}, nil
		}
		if err := guard.Close(); err != nil {
			return nil, fmt.Errorf("release port %d: %w", first, err)
		}
	}
	return nil, errors.New("no free block of ports")
}

func (b *portBlock) port(n int) int { return b.first + 1 + n }

func (b *portBlock) release() { _ = b.guard.Close() }

// arePortsFree reports whether all ports in [first, end) are free.
func arePortsFree(first, end int) bool {
	for port := first; port < end; port++ {
		l, err := net.Listen("tcp", loopback(port))
		if err != nil {
			return false
		}
		if l.Close() != nil {
			return false
		}
	}
	return true
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
