package parquet

import (
	"runtime"
	"testing"
	"weak"

	"github.com/stretchr/testify/assert"
)

func TestFreeList_DoesNotRetainTakenItem(t *testing.T) {
	var l FreeList[*[64]byte]
	l.Put(new([64]byte))
	l.Put(new([64]byte))
	item, _ := l.Take()
	taken, kept := weak.Make(item), weak.Make(l.free[0])

	runtime.GC()

	assert.Nil(t, taken.Value())
	assert.NotNil(t, kept.Value())
	runtime.KeepAlive(&l)
}
