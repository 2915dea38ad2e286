package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
)

// writer adds files and snapshots to an empty table. iceberg-go's transactions would escape the table's location.
type writer struct {
	catalog table.CatalogIO
	tbl     *table.Table
	files   icebergio.WriteFileIO

	written   int                // number of files of any kind
	pending   []iceberg.DataFile // for the next commit
	head      *int64
	manifests []iceberg.ManifestFile // one for each commit
	totals    map[string]int64
}

func newWriter(ctx context.Context, cat table.CatalogIO, ident table.Identifier) (*writer, error) {
	tbl, err := cat.LoadTable(ctx, ident)
	if err != nil {
		return nil, fmt.Errorf("load %v: %w", ident, err)
	}
	storage, err := tbl.FS(ctx)
	if err != nil {
		return nil, fmt.Errorf("open files of %v: %w", ident, err)
	}
	files, ok := storage.(icebergio.WriteFileIO)
	if !ok {
		return nil, fmt.Errorf("the files of %v are read-only", ident)
	}
	totals := map[string]int64{"delete-files": 0, "position-deletes": 0, "equality-deletes": 0}
	return &writer{catalog: cat, tbl: tbl, files: files, totals: totals}, nil
}

// newLocation numbers the files, so that their paths are in the order that position deletes require.
func (w *writer) newLocation(dir, suffix string) string {
	w.written++
	return fmt.Sprintf("%s/%s/%05d%s", strings.TrimRight(w.tbl.Location(), "/"), dir, w.written, suffix)
}

// writeFile writes the rows that fill adds to a data or delete file, and returns its location.
func (w *writer) writeFile(content iceberg.ManifestEntryContent, region string, fill func(*array.RecordBuilder)) (string, error) {
	fields := w.tbl.Schema()
	if content == iceberg.EntryContentPosDeletes {
		fields = iceberg.PositionalDeleteSchema
	}
	sc, err := table.SchemaToArrowSchema(fields, nil, true, false)
	if err != nil {
		return "", fmt.Errorf("convert schema: %w", err)
	}
	rows := array.NewRecordBuilder(memory.DefaultAllocator, sc)
	defer rows.Release()
	fill(rows)

	var encoded bytes.Buffer
	out, err := pqarrow.NewFileWriter(sc, &encoded, parquet.NewWriterProperties(parquet.WithCompression(compress.Codecs.Zstd)), pqarrow.DefaultWriterProps())
	if err == nil {
		err = errors.Join(out.Write(rows.NewRecordBatch()), out.Close())
	}
	if err != nil {
		return "", fmt.Errorf("encode rows: %w", err)
	}
	footer, err := out.FileMetadata()
	if err != nil {
		return "", fmt.Errorf("read footer: %w", err)
	}

	location := w.newLocation("data/region="+region, ".parquet")
	df, err := table.DataFileFromMetadata(table.DataFileArgs{
		Schema: fields, Spec: w.tbl.Spec(), Format: iceberg.ParquetFile, Metadata: footer, Content: content,
		FilePath: location, FileSize: int64(encoded.Len()), PartitionValues: map[int]any{iceberg.PartitionDataIDStart: region},
		Properties: iceberg.Properties{table.MetricsModeColumnConfPrefix + ".file_path": "full"},
	})
	if err != nil {
		return "", fmt.Errorf("compute metrics: %w", err)
	}
	w.pending = append(w.pending, df)
	return location, w.files.WriteFile(location, encoded.Bytes()) //nolint:wrapcheck // The error names the file.
}

// commit adds a snapshot with the pending files to the main branch.
func (w *writer) commit(ctx context.Context, operation table.Operation, content iceberg.ManifestContent, tags ...string) error {
	snap := &table.Snapshot{
		SnapshotID: rand.Int64(), ParentSnapshotID: w.head, SequenceNumber: int64(len(w.manifests)) + 1,
		TimestampMs: time.Now().UnixMilli(), ManifestList: w.newLocation("metadata", "-snap.avro"), SchemaID: &w.tbl.Schema().ID,
		Summary: &table.Summary{Operation: operation, Properties: w.summarize()},
	}
	if err := w.writeManifests(snap, content); err != nil {
		return fmt.Errorf("write manifests: %w", err)
	}

	updates := []table.Update{table.NewAddSnapshotUpdate(snap), table.NewSetSnapshotRefUpdate(table.MainBranch, snap.SnapshotID, table.BranchRef, 0, 0, 0)}
	for _, tag := range tags {
		updates = append(updates, table.NewSetSnapshotRefUpdate(tag, snap.SnapshotID, table.TagRef, 0, 0, 0))
	}
	if _, _, err := w.catalog.CommitTable(ctx, w.tbl.Identifier(), []table.Requirement{table.AssertRefSnapshotID(table.MainBranch, w.head)}, updates); err != nil {
		return fmt.Errorf("add snapshot: %w", err)
	}
	w.head = &snap.SnapshotID
	w.pending = nil
	return nil
}

// summarize adds the pending files to the totals, and returns the summary of their snapshot.
func (w *writer) summarize() iceberg.Properties {
	added := map[string]int64{}
	for _, df := range w.pending {
		added["files-size"] += df.FileSizeBytes()
		if df.ContentType() == iceberg.EntryContentData {
			added["data-files"]++
			added["records"] += df.Count()
		} else {
			added["delete-files"]++
			added["position-deletes"] += df.Count()
		}
	}

	summary := iceberg.Properties{}
	for name, n := range added {
		summary["added-"+name] = strconv.FormatInt(n, 10)
		w.totals[name] += n
	}
	for name, n := range w.totals {
		summary["total-"+name] = strconv.FormatInt(n, 10)
	}
	return summary
}

// writeManifests writes a manifest of the pending files, and the manifest list.
//
//nolint:wrapcheck // The caller wraps the errors.
func (w *writer) writeManifests(snap *table.Snapshot, content iceberg.ManifestContent) error {
	var entries, list bytes.Buffer
	version := w.tbl.Metadata().Version()
	out, err := iceberg.NewManifestWriter(version, &entries, w.tbl.Spec(), w.tbl.Schema(), snap.SnapshotID, iceberg.WithManifestWriterContent(content))
	if err != nil {
		return err
	}
	for _, df := range w.pending {
		err = errors.Join(err, out.Add(iceberg.NewManifestEntry(iceberg.EntryStatusADDED, &snap.SnapshotID, nil, nil, df)))
	}
	if err = errors.Join(err, out.Close()); err != nil {
		return err
	}
	added, err := out.ToManifestFile(w.newLocation("metadata", "-m0.avro"), int64(entries.Len()), iceberg.WithManifestFileContent(content))
	if err != nil {
		return err
	}

	if err := iceberg.WriteManifestList(version, &list, snap.SnapshotID, w.head, &snap.SequenceNumber, 0, append(w.manifests, added)); err != nil {
		return err
	}
	if err := errors.Join(w.files.WriteFile(added.FilePath(), entries.Bytes()), w.files.WriteFile(snap.ManifestList, list.Bytes())); err != nil {
		return err
	}
	w.manifests, err = iceberg.ReadManifestList(&list) // The list has assigned the sequence numbers.
	return err
}
