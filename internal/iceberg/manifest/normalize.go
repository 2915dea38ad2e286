package manifest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strconv"

	"github.com/apache/iceberg-go"
	"github.com/twmb/avro"
	"github.com/twmb/avro/ocf"

	"compactor/internal/avrofile"
	"compactor/internal/store"
)

// iceberg-go rejects or misreads manifests that Iceberg Java accepts and that DuckDB and ClickHouse
// write. The code in this file converts such a file, in memory, to the form that this package
// writes, and lets iceberg-go read the result. Files that already have that form pass through.

// maxVersion is the newest supported format version. Its schemas can hold the records of all versions.
const maxVersion = 3

// listDecoders limits the manifest lists that are decoded at a time. Many are downloaded
// concurrently, and decoding multiplies their size.
var listDecoders = make(chan struct{}, runtime.GOMAXPROCS(0))

// readList reads a manifest list.
func (r Reader) readList(path string) ([]iceberg.ManifestFile, error) {
	file, err := r.Storage.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open: %w", err)
	}
	raw, err := store.ReadAll(file, store.ReadLimitOf(r.Storage))
	if err = errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("read: %w", err)
	}
	if r.OnList != nil {
		r.OnList(path, int64(len(raw)))
	}

	listDecoders <- struct{}{}
	defer func() { <-listDecoders }()
	if raw, err = NormalizeNames(raw); err != nil {
		return nil, err
	}
	if manifests, ok := decodeUsualList(raw, r.records); ok {
		return manifests, nil
	}
	if manifests, err := iceberg.ReadManifestList(bytes.NewReader(raw)); err == nil {
		return manifests, nil
	}

	converted, err := normalizeList(bytes.NewReader(raw))
	if err != nil {
		return nil, err
	}
	manifests, err := iceberg.ReadManifestList(converted)
	if err != nil {
		return nil, fmt.Errorf("decode: %w", err)
	}
	return manifests, nil
}

// normalizeList converts a manifest list. Any field may be declared nullable.
// As in Iceberg Java, the content and the sequence numbers default to 0, and missing
// counts are unknown. A null in any other required field is an error.
func normalizeList(in io.Reader) (io.Reader, error) {
	schema, err := listSchema(maxVersion)
	if err != nil {
		return nil, err
	}
	header := map[string][]byte{"format-version": fmt.Append(nil, maxVersion)}

	return transcode(in, schema, header, func(row object) error {
		const unknown = -1
		for _, name := range []string{"content", "sequence_number", "min_sequence_number"} {
			setDefault(row, name, 0)
		}
		for _, status := range []string{"added", "existing", "deleted"} {
			setDefault(row, status+"_files_count", row[status+"_data_files_count"]) // The name in older releases of Iceberg.
			setDefault(row, status+"_files_count", unknown)
			setDefault(row, status+"_rows_count", unknown)
		}

		summaries, _ := row["partitions"].([]any)
		incomplete := slices.ContainsFunc(summaries, func(s any) bool {
			summary, _ := s.(object)
			return summary["contains_null"] == nil
		})
		if incomplete {
			row["partitions"] = nil
		}
		return nil
	})
}

// normalize converts a manifest unless iceberg-go reads it correctly as it is.
//
// As in Iceberg Java, the manifest list decides whether a manifest holds data files or delete
// files, whatever its header says. iceberg-go still rejects an entry of the other kind.
func (r Reader) normalize(m iceberg.ManifestFile, in io.Reader) (io.Reader, error) {
	header, in, err := avrofile.PeekHeader(in)
	if err == nil {
		in, err = declareFixedAsBytes(header, in)
	}
	if err != nil {
		return nil, err
	}
	layout, err := parseLayout(header.Schema())
	if err != nil {
		return nil, err
	}
	if r.isStandard(m, header.Metadata, layout) {
		return in, nil
	}

	spec, fields := r.partitioning(m)
	sources, err := matchPartition(spec, layout.partition, header.Metadata["partition-spec"])
	if err != nil {
		return nil, err
	}

	// Without the types of the spec, the conversion would drop partition values that the caller expects.
	if r.meta != nil && spec == nil {
		return nil, fmt.Errorf("partition spec %d is unknown or unsupported", m.PartitionSpecID())
	}
	schema, err := entrySchema(maxVersion, fields)
	if err != nil {
		return nil, err
	}
	converted := map[string][]byte{"format-version": fmt.Append(nil, m.Version()), "content": []byte(m.ManifestContent().String())}
	return transcode(in, schema, converted, func(row object) (err error) {
		file, ok := row["data_file"].(object)
		if !ok {
			return errors.New("an entry has no data_file")
		}
		values, ok := file["partition"].(object)
		if !ok && len(fields) > 0 {
			return fmt.Errorf("the entry of %v has no partition", file["file_path"])
		}
		setDefault(file, "content", int(iceberg.EntryContentData))
		file["partition"], err = convertPartition(fields, sources, values)
		return err
	})
}

// isStandard reports whether a manifest can be read without a conversion.
func (r Reader) isStandard(m iceberg.ManifestFile, header map[string][]byte, layout entryLayout) bool {
	spec, fields := r.partitioning(m)
	sources, err := matchPartition(spec, layout.partition, header["partition-spec"])
	return err == nil && layout.standard && headerMatchesList(header, m) && isStandardPartition(fields, sources)
}

// headerMatchesList reports whether the header of a manifest matches its description in the list.
func headerMatchesList(header map[string][]byte, m iceberg.ManifestFile) bool {
	version, err := versionOf(header)
	content := string(header["content"])
	if content == "" && version == 1 {
		content = iceberg.ManifestContentData.String()
	}
	return err == nil && version <= m.Version() && content == m.ManifestContent().String()
}

// versionOf returns the format version in an Avro header, which defaults to 1.
func versionOf(header map[string][]byte) (int, error) {
	value := string(header["format-version"])
	if value == "" {
		return 1, nil
	}
	version, err := strconv.Atoi(value)
	if err != nil || version < 1 || version > maxVersion {
		return 0, fmt.Errorf("unsupported format version %q", value)
	}
	return version, nil
}

// transcode copies the records of an Avro file to a file with another schema and header. Fields
// are matched by name, and fields that the new schema lacks are dropped.
func transcode(in io.Reader, schema *avro.Schema, header map[string][]byte, convert func(row object) error) (_ io.Reader, err error) {
	reader, err := ocf.NewReader(in)
	if err != nil {
		return nil, fmt.Errorf("read Avro header: %w", err)
	}
	defer func() { err = errors.Join(err, reader.Close()) }()
	if _, err := versionOf(reader.Metadata()); err != nil {
		return nil, err
	}

	var out bytes.Buffer
	writer, err := ocf.NewWriter(&out, schema, ocf.WithMetadata(header), ocf.WithCodec(ocf.SnappyCodec()))
	if err != nil {
		return nil, fmt.Errorf("convert Avro header: %w", err)
	}
	defer func() { err = errors.Join(err, writer.Close()) }()

	for n := 0; ; n++ {
		var row object
		err := reader.Decode(&row)
		if errors.Is(err, io.EOF) {
			return &out, nil
		}
		if err == nil {
			err = convert(row)
		}
		if err == nil {
			err = writer.Encode(row)
		}
		if err != nil {
			return nil, fmt.Errorf("record %d: %w", n, err)
		}
	}
}

func setDefault(row object, name string, value any) {
	if row[name] == nil {
		row[name] = value
	}
}
