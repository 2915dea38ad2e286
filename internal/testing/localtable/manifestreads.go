package localtable

import (
	"context"
	"path"
	"strings"
	"sync"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
)

// CountManifestReads returns a read-only view of tbl, and a function that counts the manifests opened through it.
func CountManifestReads(tbl *table.Table) (view *table.Table, count func() int) {
	var opened sync.Map
	open := func(ctx context.Context) (iceio.IO, error) {
		files, err := tbl.FS(ctx)
		return manifestRecorder{files, &opened}, err //nolint:wrapcheck // A transparent decorator.
	}
	return table.New(tbl.Identifier(), tbl.Metadata(), tbl.MetadataLocation(), open, nil), func() (n int) {
		for range opened.Range {
			n++
		}
		return n
	}
}

type manifestRecorder struct {
	iceio.IO
	opened *sync.Map
}

func (r manifestRecorder) Open(name string) (iceio.File, error) {
	if path.Ext(name) == ".avro" && !strings.HasPrefix(path.Base(name), "snap-") {
		r.opened.Store(name, true)
	}
	return r.IO.Open(name) //nolint:wrapcheck // A transparent decorator.
}
