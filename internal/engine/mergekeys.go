package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/zeebo/xxh3"

	"compactor/internal/audit"
	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

// keyRowGroupBytes is the memory at which the keys of a merge become a row group.
const keyRowGroupBytes = 8 << 20

// mergeKeys writes and verifies one equality delete file with the distinct keys of a merge.
func (m *deleteMerger) mergeKeys(ctx context.Context, s *planner.PartitionDeletes) ([]iceberg.DataFile, error) {
	if data := findDivided(m.plan.Snapshot, s); data != nil {
		return nil, fmt.Errorf("%w: only some of the deletes apply to data file %s", outcome.ErrIntegrity, data.Path())
	}
	ids := s.Deletes[0].File.EqualityFieldIDs()
	keys, err := datafile.KeySchema(m.tbl, ids)
	if err != nil {
		return nil, err
	}

	output := datafile.Output{
		Path: m.newPath("-eq-deletes" + planner.MergedSuffix), Spec: s.Spec, Partition: s.Deletes[0].File.Partition(), EqualityIDs: ids,
		Modes: property.MetricsModes(m.tbl, property.Outputs{}), DefaultMode: property.DefaultMetricsMode(m.tbl.Properties()),
	}
	file, err := m.storage.Create(output.Path)
	if err != nil {
		return nil, fmt.Errorf("create equality deletes: %w", err)
	}
	metrics, err := m.writeKeys(ctx, s.Deletes, keys, file)
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, err
	}
	if metrics.Rows == 0 {
		return nil, m.verifyKeys(ctx, s.Deletes, keys, nil)
	}

	df, err := datafile.NewDataFile(output, metrics)
	if err != nil {
		return nil, err
	}
	return []iceberg.DataFile{df}, m.verifyKeys(ctx, s.Deletes, keys, df)
}

// findDivided returns a data file to which some but not all equality deletes of s apply, or nil. The
// merged file has the newest sequence number, so it would delete more rows of that file.
func findDivided(live *snapshot.Snapshot, s *planner.PartitionDeletes) *snapshot.Entry {
	oldest, newest := s.Deletes[0], s.Deletes[0]
	for _, d := range s.Deletes {
		if d.Sequence < oldest.Sequence {
			oldest = d
		} else if d.Sequence > newest.Sequence {
			newest = d
		}
	}

	for _, data := range s.Data {
		if data.Sequence < oldest.Sequence || data.Sequence >= newest.Sequence {
			continue
		}
		if applied, err := live.Deletes.ForFile(data); err != nil || slices.Contains(applied.Equality, newest) {
			return data
		}
	}
	return nil
}

// writeKeys writes the distinct keys of deletes to w.
func (m *deleteMerger) writeKeys(ctx context.Context, deletes []*snapshot.Entry, keys *iceberg.Schema, w io.Writer) (splice.Metrics, error) {
	stored, err := iceberg.SanitizeColumnNames(keys)
	if err != nil {
		return splice.Metrics{}, fmt.Errorf("name the key columns: %w", err)
	}
	reader := datafile.NewReader(m.tbl, m.storage, stored)
	columns, err := reader.Schema()
	if err != nil {
		return splice.Metrics{}, err
	}
	opts, err := m.writerOptions()
	if err != nil {
		return splice.Metrics{}, err
	}

	out := newKeyWriter(columns, opts, w)
	for _, d := range deletes {
		if err := decodeKeys(ctx, reader, columns, d, func(rows int, keys []*column.Vector) error { return out.add(ctx, rows, keys) }); err != nil {
			return splice.Metrics{}, err
		}
	}
	if err := out.flush(ctx); err != nil {
		return splice.Metrics{}, err
	}
	return out.writer.Close(ctx)
}

// decodeKeys calls visit for consecutive batches of the keys in an equality delete file.
func decodeKeys(ctx context.Context, reader *datafile.Reader, columns *schema.Schema, d *snapshot.Entry, visit func(rows int, keys []*column.Vector) error) error {
	err := reader.Open(d.File, func(file *splice.File) error {
		if err := datafile.CheckStoresKeys(file); err != nil {
			return err
		}
		return file.Decode(ctx, columns, reader.Options, visit)
	})
	if err != nil {
		return fmt.Errorf("read equality deletes %w", parquet.InFile(d.Path(), err))
	}
	return nil
}

// keyWriter writes keys of top-level columns, and omits repetitions.
type keyWriter struct {
	columns *schema.Schema
	builder *splice.Builder
	writer  *splice.Writer
	seen    map[xxh3.Uint128]struct{}
	pending []*column.Vector
}

func newKeyWriter(columns *schema.Schema, o splice.Options, w io.Writer) *keyWriter {
	k := &keyWriter{columns: columns, builder: splice.NewBuilder(columns, o), seen: make(map[xxh3.Uint128]struct{})}
	k.writer = k.builder.NewWriter(w)
	for _, c := range columns.Columns() {
		k.pending = append(k.pending, column.NewVector(c.Descriptor))
	}
	return k
}

func (k *keyWriter) add(ctx context.Context, rows int, keys []*column.Vector) error {
	hash := newKeyHasher(k.columns, keys)
	for row := range rows {
		key := hash(row)
		if _, isRepeated := k.seen[key]; isRepeated {
			continue
		}
		k.seen[key] = struct{}{}
		for i, v := range k.pending {
			if value, isPresent := keys[i].Value(row); isPresent {
				v.AddValue(0, value)
			} else {
				v.AddNull(0, 0)
			}
		}
	}

	var size int64
	for _, v := range k.pending {
		size += v.Size()
	}
	if size < keyRowGroupBytes {
		return nil
	}
	return k.flush(ctx)
}

func (k *keyWriter) flush(ctx context.Context) error {
	rows := k.pending[0].Len()
	if rows == 0 {
		return nil
	}
	built, err := k.builder.Encode(ctx, int64(rows), k.pending)
	if err == nil {
		err = k.writer.Write(ctx, built)
	}
	for _, v := range k.pending {
		v.Reset()
	}
	return err
}

// verifyKeys reads the old and the new equality deletes with package audit. It checks that they have the same
// keys, and that the metadata of merged is true. merged is nil if there were no keys to write.
func (m *deleteMerger) verifyKeys(ctx context.Context, deletes []*snapshot.Entry, keys *iceberg.Schema, merged iceberg.DataFile) error {
	a := newAuditor(m.tbl, m.storage, m.plan.Request.Options.Memory)
	a.opts.Schema = keys
	ids := deletes[0].File.EqualityFieldIDs()

	unwritten := make(map[audit.Key]struct{})
	for _, d := range deletes {
		err := a.open(snapshot.File{Data: d.File}, func(file *audit.File, e audit.Entry) error {
			return file.Keys(ctx, e, ids, func(_ int64, key audit.Key) { unwritten[key] = struct{}{} })
		})
		if err != nil {
			return fmt.Errorf("read equality deletes %w", err)
		}
	}

	distinct := int64(len(unwritten))
	written := int64(0)
	if merged != nil {
		err := a.open(snapshot.File{Data: merged}, func(file *audit.File, e audit.Entry) error {
			if err := checkOutput(ctx, file, e, nil); err != nil {
				return err
			}
			return file.Keys(ctx, e, ids, func(_ int64, key audit.Key) {
				delete(unwritten, key)
				written++
			})
		})
		if err != nil {
			return fmt.Errorf("read back %w", err)
		}
	}
	if len(unwritten) > 0 || written != distinct {
		return fmt.Errorf("%w: the new equality deletes have %d keys, and lack %d of the %d old keys", outcome.ErrIntegrity, written, len(unwritten), distinct)
	}
	return nil
}
