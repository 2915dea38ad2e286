package manifest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/avrofile"
	"compactor/internal/limits"
)

// iceberg-go compiles the Avro schema of every file and allocates each statistic of each column.
// The code in this file decodes the usual forms of manifests and manifest lists without either cost,
// and leaves all others to iceberg-go. Both must return the same entries, which differential_test.go checks.
// Neither can replace the other: iceberg-go is too slow for large tables, and this decoder would have to
// resolve every Avro schema that any writer produces.

// errStopped ends the decoding when the caller wants no more entries.
var errStopped = errors.New("stopped")

// decodeEntries streams the entries of a manifest.
func (r Reader) decodeEntries(m iceberg.ManifestFile) iter.Seq2[iceberg.ManifestEntry, error] {
	return func(yield func(iceberg.ManifestEntry, error) bool) {
		err := r.decodeFile(m, func(e iceberg.ManifestEntry) error {
			wanted := r.Deleted || e.Status() != iceberg.EntryStatusDELETED
			if wanted && !yield(e, nil) {
				return errStopped
			}
			return nil
		})
		if err != nil && !errors.Is(err, errStopped) {
			yield(nil, err)
		}
	}
}

func (r Reader) decodeFile(m iceberg.ManifestFile, visit func(iceberg.ManifestEntry) error) (err error) {
	if !r.IgnoreCounts { // Otherwise the counts may be corrupt.
		if err := limits.ManifestEntries().Check(declaredEntries(m)); err != nil {
			return err
		}
	}
	file, err := r.Storage.Open(m.FilePath())
	if err != nil {
		return err //nolint:wrapcheck // Entries adds the context.
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	header, in, err := peekNormalized(file)
	if err != nil {
		return err
	}
	visit = newEntryBudget(m, file).before(visit)
	_, partition := r.partitioning(m)
	format := entryFormatOf(header, partition)
	if format == nil || !r.isStandard(m, header.Metadata, format.layout) {
		return r.decodeUnusual(m, in, visit)
	}

	d := &decoder{
		reader: r, format: format, manifest: m, nextRowID: m.FirstRowID(),
		origin: &origin{manifest: m.FilePath()}, manifestSnapshotID: new(m.SnapshotID()), manifestSequence: new(m.SequenceNum()),
	}
	if r.meta != nil {
		d.origin.sequence = r.meta.LastSequenceNumber()
	}
	return header.ReadRecords(in, func(data []byte) ([]byte, error) {
		e, err := d.decode(data)
		if errors.Is(err, limits.ErrExceeded) {
			return nil, fmt.Errorf("an entry %w", err)
		}
		if err != nil {
			return nil, corruptFileError(err)
		}
		return d.Rest(), visit(e)
	})
}

// decodeUnusual reads a manifest with iceberg-go. It handles the schemas that decoder does not, and
// is the reference against which decoder is tested.
//
//nolint:wrapcheck // Entries adds the context.
func (r Reader) decodeUnusual(m iceberg.ManifestFile, in io.Reader, visit func(iceberg.ManifestEntry) error) (err error) {
	if in, err = r.normalize(m, in); err != nil {
		return err
	}

	var entries *iceberg.ManifestReader
	if r.AllFields {
		entries, err = iceberg.NewManifestReader(m, in)
	} else {
		entries, err = iceberg.NewManifestReaderWithProjection(m, in, iceberg.ManifestEntryProjection{IncludePruningStats: r.Bounds || r.NaNCounts})
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, entries.Close()) }()

	for {
		e, err := entries.ReadEntry()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = visit(e)
		}
		if err != nil {
			return err
		}
	}
}

// decoder decodes the entries of one manifest, in order.
type decoder struct {
	avrofile.Cursor
	storedEntry

	reader    Reader
	format    *entryFormat
	manifest  iceberg.ManifestFile
	nextRowID *int64 // nil if the manifest has no row IDs

	// Entries share these values.
	origin                               *origin
	manifestSnapshotID, manifestSequence *int64
	fileFormat                           iceberg.FileFormat
	onlyNaNCounts                        *encodedMetrics
}

// storedEntry is an entry before validation and inheritance.
type storedEntry struct {
	status, content                    int
	snapshotID, sequence, fileSequence *int64
	file                               *decodedFile
	metrics                            encodedMetrics // refers to the current block
}

// decode returns the entry at the start of data.
func (d *decoder) decode(data []byte) (iceberg.ManifestEntry, error) {
	file := &decodedFile{ids: d.format.partitionIDs, values: make([]any, len(d.format.partitionIDs)), metrics: &noMetrics}
	d.Cursor = avrofile.NewCursor(data)
	d.storedEntry = storedEntry{file: file}
	for _, step := range d.format.steps {
		if !step.nullable || d.Present() {
			step.read(d)
		}
	}
	if err := d.validate(); err != nil {
		return nil, err
	}

	file.content = iceberg.ManifestEntryContent(d.content)
	file.specID = d.manifest.PartitionSpecID()
	file.origin = d.origin
	file.complete = d.reader.AllFields
	if !file.complete {
		d.metrics[columnSizes] = nil
	}
	switch {
	case file.complete || d.reader.Bounds:
		file.metrics = d.metrics.clone()
	case d.reader.NaNCounts:
		if d.onlyNaNCounts == nil || !bytes.Equal(d.onlyNaNCounts[nanCounts], d.metrics[nanCounts]) {
			d.onlyNaNCounts = (&encodedMetrics{nanCounts: d.metrics[nanCounts]}).clone()
		}
		file.metrics = d.onlyNaNCounts
	}

	if err := d.inherit(); err != nil {
		return nil, err
	}
	return iceberg.NewManifestEntry(iceberg.ManifestEntryStatus(d.status), d.snapshotID, d.sequence, d.fileSequence, file), nil
}

func (d *decoder) validate() error {
	isData := d.content == int(iceberg.EntryContentData)
	inDataManifest := d.manifest.ManifestContent() == iceberg.ManifestContentData
	switch {
	case d.Err() != nil:
		return d.Err()
	case d.status < 0 || d.status > int(iceberg.EntryStatusDELETED):
		return fmt.Errorf("an entry has invalid status %d", d.status)
	case d.content < 0 || d.content > int(iceberg.EntryContentEqDeletes):
		return fmt.Errorf("an entry has invalid content %d", d.content)
	case isData && !inDataManifest:
		return errors.New("data file found in delete manifest")
	case !isData && inDataManifest:
		return errors.New("delete file found in data manifest")
	default:
		return nil
	}
}

// inherit fills in what an entry leaves to the manifest list (Iceberg spec, "Sequence Number
// Inheritance" and "First Row ID Inheritance").
func (d *decoder) inherit() error {
	const unassigned = -1
	status := iceberg.ManifestEntryStatus(d.status)
	file := d.file

	d.snapshotID = cmp.Or(d.snapshotID, d.manifestSnapshotID)
	if n := *d.manifestSequence; n == 0 || (n != unassigned && status == iceberg.EntryStatusADDED) {
		d.sequence = cmp.Or(d.sequence, d.manifestSequence)
		d.fileSequence = cmp.Or(d.fileSequence, d.manifestSequence)
	}

	needsRowID := file.firstRowID == nil && file.content == iceberg.EntryContentData && status != iceberg.EntryStatusDELETED
	if !needsRowID || d.nextRowID == nil {
		return nil
	}
	first := *d.nextRowID
	if first < 0 || file.count < 0 || file.count > math.MaxInt64-first {
		return fmt.Errorf("cannot assign %d row IDs from %d to %s", file.count, first, file.path)
	}
	file.firstRowID = d.nextRowID
	d.nextRowID = new(first + file.count)
	return nil
}

func (d *decoder) readFileFormat() {
	if name := d.Bytes(); string(name) != string(d.fileFormat) {
		d.fileFormat = iceberg.FileFormat(name)
	}
	d.file.format = d.fileFormat
}

// skipMap validates a map from field IDs to counts or bounds, and returns its encoding.
func (d *decoder) skipMap(bounds bool) []byte {
	start := d.Rest()
	for n := d.Items(); n > 0; n = d.Items() {
		d.SkipPairs(n, bounds)
	}
	return start[:len(start)-len(d.Rest())]
}

func readArray[T any](c *avrofile.Cursor, item func() T) []T {
	out := []T{}
	for n := c.Items(); n > 0; n = c.Items() {
		out = slices.Grow(out, n)
		for range n {
			out = append(out, item())
		}
	}
	return out
}

// errUnusualList means that a manifest list is left to iceberg-go.
var errUnusualList = errors.New("unusual manifest list")

// decodeUsualList decodes a manifest list of format version 2 or later. It fails if the list is unusual or corrupt, or
// if its decoded size is above limit.
func decodeUsualList(raw []byte, records *listRecords, limit limits.Limit) ([]iceberg.ManifestFile, error) {
	header, in, err := avrofile.PeekHeader(bytes.NewReader(raw))
	if err != nil {
		return nil, err
	}
	version, err := versionOf(header.Metadata)
	newerThanDeclared := version < 3 && bytes.Contains(header.Schema(), []byte(`"first_row_id"`))
	format := listFormatOf(header)
	if err != nil || version == 1 || newerThanDeclared || format == nil {
		return nil, errUnusualList
	}

	manifests := []iceberg.ManifestFile{}
	budget := limits.Budget{Limit: limit}
	err = header.ReadRecords(in, func(data []byte) ([]byte, error) {
		m, rest, err := records.decode(format, version, data, &budget)
		manifests = append(manifests, m)
		return rest, err
	})
	return manifests, err
}
