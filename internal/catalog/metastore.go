package catalog

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"regexp"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/klauspost/compress/zstd"

	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/store"
)

// metastore is a catalog that stores only a pointer to each table's metadata file. The client
// validates a commit and writes the next file; see docs/adr/0014-commits-patch-the-metadata-document.md.
type metastore interface {
	// readPointer returns a table's current pointer, or an error that wraps ErrNoSuchTable.
	readPointer(ctx context.Context, ident table.Identifier) (metadataPointer, error)
}

// metadataPointer is a table's entry in a metastore at the time it was read.
type metadataPointer struct {
	location string
	// swap atomically points the entry at next, the file that holds meta. It changes nothing else,
	// apart from the previous location and any summary of meta that the entry keeps.
	// If the entry was modified concurrently, the error wraps ErrCommitFailed.
	// It never retries, and marks the attempt as sent before the metastore can receive the request.
	swap func(ctx context.Context, a *commitAttempt, next string, meta table.Metadata) error
}

// commitToMetastore writes the table's next metadata file and swaps the pointer to it.
func (c *Catalog) commitToMetastore(
	ctx context.Context, a *commitAttempt, reqs []table.Requirement, updates []table.Update,
) (table.Metadata, string, error) {
	pointer, err := c.metastore.readPointer(ctx, a.ident)
	if errors.Is(err, icecat.ErrNoSuchTable) {
		// A table that was dropped concurrently fails its requirements, which is a conflict.
		if failed := validateRequirements(reqs, nil); failed != nil {
			return nil, "", failed
		}
	}
	if err != nil {
		return nil, "", err
	}

	files := c.store.FS(ctx, c.settings.clientProperties())
	if !store.IsLocal(pointer.location) {
		files = files.WithoutLocalFiles() // write.metadata.path must not move a table to this machine's disk.
	}
	document, base, err := c.readMetadataDocument(files, a.ident, pointer.location)
	if err != nil {
		return nil, "", fmt.Errorf("read metadata file %s: %w", pointer.location, err)
	}
	if err := validateRequirements(reqs, base); err != nil {
		return nil, "", err
	}

	updated, err := applyUpdates(base, updates, pointer.location)
	if err != nil {
		return nil, "", err
	}
	if document, err = metadatajson.Patch(document, base, updated); err != nil {
		return nil, "", err
	}

	// The catalog must never point at a file that cannot be loaded.
	if updated, err = table.ParseMetadataBytes(document); err != nil {
		return nil, "", fmt.Errorf("validate new table metadata: %w", err)
	}
	next, err := nextMetadataLocation(updated, pointer.location)
	if err != nil {
		return nil, "", err
	}
	if err := writeMetadataDocument(files, next, document, metadataCodec(updated)); err != nil {
		return nil, "", err
	}

	if err := pointer.swap(ctx, a, next, updated); err != nil {
		// Only a database's conflict shows that the file is unused. Over HTTP, a proxy that repeats
		// an accepted request also causes a conflict, as does a Hive Metastore's internal retry.
		lostInDatabase := c.settings.Type == TypeSQL && errors.Is(err, table.ErrCommitFailed)
		neverSentToHive := c.settings.Type == TypeHive && !a.sent.Load()
		if lostInDatabase || neverSentToHive {
			_ = files.Remove(next) // A leftover file only takes up space.
		}
		return nil, "", err
	}
	return updated, next, nil
}

func validateRequirements(reqs []table.Requirement, meta table.Metadata) error {
	for _, req := range reqs {
		if err := req.Validate(meta); err != nil {
			return err //nolint:wrapcheck // classifyLocal recognizes the beginning of the message.
		}
	}
	return nil
}

// ErrInvalidUpdates means that a commit meets its requirements, but its updates do not apply to the
// table's latest metadata. For example, a commit to another branch has taken its sequence number.
// A REST catalog responds with status 400 or 409 instead.
var ErrInvalidUpdates = errors.New("cannot apply updates")

// applyUpdates builds the successor of base, which is stored at location.
func applyUpdates(base table.Metadata, updates []table.Update, location string) (table.Metadata, error) {
	updated, err := table.UpdateTableMetadata(base, updates, location)
	if errors.Is(err, table.ErrInvalidMetadata) { // The local clock may be behind the table's.
		updated, err = table.UpdateTableMetadata(base, append([]table.Update{reuseTimestamp{base}}, updates...), location)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidUpdates, err)
	}
	return updated, nil
}

// readMetadataDocument returns a metadata file both as uncompressed JSON and in parsed form.
func (c *Catalog) readMetadataDocument(files *store.FS, ident table.Identifier, location string) ([]byte, table.Metadata, error) {
	stored, err := files.ReadFile(location)
	if err != nil {
		return nil, nil, err
	}
	document, err := decompress(stored, maxMetadataBytes)
	if err != nil {
		return nil, nil, err
	}
	meta, err := c.parsed.parse(ident, location, document)
	return document, meta, err
}

func writeMetadataDocument(files *store.FS, location string, document []byte, codec string) error {
	var compressed bytes.Buffer
	var compressor io.WriteCloser
	var err error
	switch codec {
	case table.MetadataCompressionCodecGzip:
		compressor = gzip.NewWriter(&compressed)
	case table.MetadataCompressionCodecZstd:
		compressor, err = zstd.NewWriter(&compressed)
	default:
		return files.WriteFile(location, document)
	}

	if err == nil {
		_, err = compressor.Write(document)
		err = errors.Join(err, compressor.Close())
	}
	if err != nil {
		return fmt.Errorf("compress metadata file %s: %w", location, err)
	}
	return files.WriteFile(location, compressed.Bytes())
}

// metadataCodec returns the codec of a table's metadata files. Like Iceberg Java, it ignores case.
func metadataCodec(meta table.Metadata) string {
	return strings.ToLower(meta.Properties().Get(table.MetadataCompressionKey, table.MetadataCompressionDefault))
}

// metadataName matches a versioned metadata file name. One of its two groups captures the version.
var metadataName = regexp.MustCompile(
	`^(?:v(\d+)(?:\.gz)?|(\d+)-[[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}(?:\.\w+)?)\.metadata\.json$`)

// nextMetadataLocation returns a unique location for the metadata file that follows current.
func nextMetadataLocation(meta table.Metadata, current string) (string, error) {
	match := metadataName.FindStringSubmatch(path.Base(current))
	if match == nil {
		return "", fmt.Errorf("the name of the metadata file %s has no version: register the table with a copy named like 00001-UUID.metadata.json", current)
	}
	version, err := strconv.Atoi(match[1] + match[2])
	if err != nil {
		return "", fmt.Errorf("parse version of metadata file %s: %w", current, err)
	}

	properties := iceberg.Properties{}
	maps.Copy(properties, meta.Properties())
	properties[table.MetadataCompressionKey] = metadataCodec(meta)

	provider, err := table.LoadLocationProvider(meta.Location(), properties)
	if err != nil {
		return "", fmt.Errorf("choose location of metadata file: %w", err)
	}
	return provider.NewTableMetadataFileLocation(version + 1) //nolint:wrapcheck // The error names the codec.
}

// reuseTimestamp is an update that makes subsequent updates use the table's last-updated time.
// Client-side validation rejects the local time if the clock is more than a minute behind. iceberg-go
// v0.7.0 takes a different time only from a new snapshot, so Apply adds one and removes it again.
type reuseTimestamp struct{ base table.Metadata }

func (reuseTimestamp) Action() string                                               { return "at-last-change" }
func (reuseTimestamp) PostCommit(context.Context, *table.Table, *table.Table) error { return nil }

func (u reuseTimestamp) Apply(b *table.MetadataBuilder) error {
	s := table.Snapshot{
		SnapshotID: -1, SequenceNumber: u.base.LastSequenceNumber(), TimestampMs: u.base.LastUpdatedMillis(),
		FirstRowID: new(u.base.NextRowID()), AddedRows: new(int64(0)),
	}
	return errors.Join(b.AddSnapshot(&s), b.RemoveSnapshots([]int64{s.SnapshotID}, false))
}
