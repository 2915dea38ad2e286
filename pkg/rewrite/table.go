package rewrite

import (
	"context"
	"os"
	"path"
	"strings"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/store"
)

// adopt returns a table from any catalog as the command would have loaded it: with exact column defaults, and
// with local paths that mean what they mean to Iceberg Java.
func adopt(ctx context.Context, tbl *table.Table) (*table.Table, error) {
	open := func(ctx context.Context) (iceio.IO, error) {
		files, err := tbl.FS(ctx)
		if local, isLocal := files.(iceio.LocalFS); isLocal {
			return localFiles{local}, nil
		}
		return files, err //nolint:wrapcheck // A transparent decorator.
	}

	meta, err := catalog.WithColumnDefaults(ctx, tbl)
	if err != nil {
		return nil, err
	}
	return table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), open, nil), nil
}

// localFiles takes file URIs literally. iceberg-go unescapes them, and so misses a partition directory such as
// city=K%C3%B6ln that another engine has written.
type localFiles struct{ base iceio.LocalFS }

// resolve returns the bare path to pass to iceberg-go. Files and directories that iceberg-go has created itself keep
// their unescaped path, because it could not read the table otherwise.
func (localFiles) resolve(name string) string {
	if !strings.HasPrefix(name, "file:") || !strings.ContainsAny(name, "%?#") {
		return name
	}
	exists := func(p string) bool {
		_, err := os.Stat(p)
		return err == nil
	}

	_, key := store.SplitLocation(name)
	literal := path.Join("/", key)

	// For a new file, the first directory in which the spellings differ decides. Deeper directories of the
	// other spelling may belong to another table.
	fork := literal
	for strings.Contains(path.Dir(fork), "%") {
		fork = path.Dir(fork)
	}
	for _, p := range []string{literal, fork} {
		if exists(p) {
			break
		}
		if exists(store.Unescape(p)) {
			return store.Unescape(literal)
		}
	}
	return literal
}

func (l localFiles) Open(name string) (iceio.File, error) {
	return l.base.Open(l.resolve(name)) //nolint:wrapcheck // The error names the path.
}

func (l localFiles) Create(name string) (iceio.FileWriter, error) {
	return l.base.Create(l.resolve(name)) //nolint:wrapcheck // The error names the path.
}

func (l localFiles) WriteFile(name string, content []byte) error {
	return l.base.WriteFile(l.resolve(name), content) //nolint:wrapcheck // The error names the path.
}

func (l localFiles) Remove(name string) error {
	return l.base.Remove(l.resolve(name)) //nolint:wrapcheck // The error names the path.
}
