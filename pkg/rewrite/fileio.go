package rewrite

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"compactor/internal/catalog"
	"compactor/internal/store"
	"compactor/internal/store/azure"
	"compactor/internal/store/tableio"
)

// callerIO is the FileIO of the caller's table, as a tableio.Adapted. It cannot choose the encryption key of a new object,
// so it fails the write of an object that did not get the key of its source.
type callerIO struct {
	iceio.IO

	view      *store.FS
	checksKey bool
	// wantedKey returns the key that new objects must have, or "" if any will do. It is nil if they have no source.
	wantedKey func() (sourceKey, error)
}

// sourceKey is a KMS key or an encryption scope, and a file that has it.
type sourceKey struct{ key, source string }

var _ tableio.Adapted = callerIO{}

// newCallerIO adapts files, the FileIO of tbl. The view's scope includes o.Locations.
func newCallerIO(ctx context.Context, tbl *table.Table, files iceio.IO, o Options) callerIO {
	base, isLocal := files.(iceio.LocalFS)
	if isLocal {
		files = localFiles{ctx: ctx, base: base, tbl: tbl}
	}
	view := store.NewFS(ctx, readOnlyBackend{files}, store.NewKnownObjects())
	return callerIO{
		IO: files, checksKey: !isLocal && !o.AllowOtherEncryption,
		view: view.WithScope(catalog.AnchoredLocation(tbl)...).WithLocations(o.Locations...),
	}
}

func (c callerIO) ReadOnly() *store.FS { return c.view }

func (c callerIO) DerivedFrom(sources ...string) tableio.Adapted {
	c.wantedKey = sync.OnceValues(func() (sourceKey, error) {
		for _, source := range sources {
			if source == "" {
				continue
			}
			if key, err := c.keyOf(source); key != "" || err != nil {
				return sourceKey{key: key, source: source}, err
			}
		}
		return sourceKey{}, nil
	})
	return c
}

func (c callerIO) Create(name string) (iceio.FileWriter, error) {
	base, err := c.writable()
	if err != nil {
		return nil, err
	}
	file, err := base.Create(name)
	if err != nil || !c.checksKey {
		return file, err //nolint:wrapcheck // A transparent decorator.
	}
	return checkedWriter{FileWriter: file, check: func() error { return c.checkKey(name) }}, nil
}

func (c callerIO) WriteFile(name string, content []byte) error {
	base, err := c.writable()
	if err != nil {
		return err
	}
	if err := base.WriteFile(name, content); err != nil || !c.checksKey {
		return err //nolint:wrapcheck // A transparent decorator.
	}
	return c.checkKey(name)
}

func (c callerIO) writable() (iceio.WriteFileIO, error) {
	base, ok := c.IO.(iceio.WriteFileIO)
	if !ok {
		return nil, fmt.Errorf("open storage of table: %T is read-only", c.IO)
	}
	return base, nil
}

// checkKey deletes the new object at name and returns store.ErrKeyDenied, unless it has the key of its sources. Any key
// will do if they have none.
func (c callerIO) checkKey(name string) error {
	if c.wantedKey == nil {
		return nil
	}
	want, err := c.wantedKey()
	if err != nil || want.key == "" {
		return err
	}
	if got, err := c.keyOf(name); err != nil || got == want.key {
		return err
	}
	return errors.Join(fmt.Errorf("%s is encrypted with the key %s, which the table's FileIO does not use for new objects; "+
		"use package maintenance, or set Options.AllowOtherEncryption: %w", want.source, want.key, store.ErrKeyDenied), c.Remove(name))
}

// keyOf returns the KMS key or the encryption scope of an object, or "" if it has none or the FileIO does not tell.
//
// The files of iceberg-go are readers of the Go CDK, whose As method provides the object store's response. The package
// comments of gocloud.dev/blob/s3blob and azureblob list the types.
func (c callerIO) keyOf(name string) (string, error) {
	file, err := c.view.Open(name)
	if err != nil {
		return "", err
	}
	defer file.Close() //nolint:errcheck // The file was only read.

	var fromS3 s3.GetObjectOutput
	var fromAzure blob.DownloadStreamResponse
	switch reader, ok := file.(interface{ As(any) bool }); {
	case ok && reader.As(&fromS3):
		return aws.ToString(fromS3.SSEKMSKeyId), nil
	case ok && reader.As(&fromAzure):
		return azure.CustomScope(fromAzure.EncryptionScope), nil
	}
	return "", nil
}

// checkedWriter calls check once its file is complete.
type checkedWriter struct {
	iceio.FileWriter

	check func() error
}

func (w checkedWriter) Close() error {
	if err := w.FileWriter.Close(); err != nil {
		return err //nolint:wrapcheck // A transparent decorator.
	}
	return w.check()
}
