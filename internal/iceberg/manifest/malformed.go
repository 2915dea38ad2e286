package manifest

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
)

// FindMalformed returns the manifests that make query engines fail or miss rows, as a map from
// path to reason. A manifest is malformed if its record in the manifest list contradicts itself or
// the entries, or if its Avro schema omits the scale of a decimal. Manifests that a commit could
// not rewrite, because they are encrypted or their spec is unsupported, are not reported.
//
// A manifest is opened only if the manifest list is inconclusive or a partition field is a decimal
// with scale 0.
func FindMalformed(ctx context.Context, tbl *table.Table, manifests []iceberg.ManifestFile) (map[string]string, error) {
	r, err := NewReader(ctx, tbl)
	if err != nil {
		return nil, err
	}

	writable := make(map[int][]field)
	for _, spec := range tbl.Metadata().PartitionSpecs() {
		if fields, err := partitionFields(tbl.Metadata(), spec); err == nil {
			writable[spec.ID()] = fields
		}
	}

	out := make(map[string]string)
	var mu sync.Mutex
	return out, ForEach(ctx, manifests, func(ctx context.Context, _ int, m iceberg.ManifestFile) error {
		fields, known := writable[int(m.PartitionSpecID())]
		if !known || len(m.KeyMetadata()) > 0 {
			return nil
		}
		reason, err := r.malformedReason(ctx, m, fields)
		if err != nil {
			return fmt.Errorf("check manifest %s: %w", m.FilePath(), err)
		}
		if reason != "" {
			mu.Lock()
			defer mu.Unlock()
			out[m.FilePath()] = reason
		}
		return nil
	})
}

func (r Reader) malformedReason(ctx context.Context, m iceberg.ManifestFile, fields []field) (string, error) {
	reason, ambiguous := checkListRecord(NewFile(m), fields)
	if reason != "" {
		return reason, nil
	}
	if len(ambiguous) > 0 {
		if name, err := r.findNonNullField(ctx, m, ambiguous); name != "" || err != nil {
			return missingBoundsReason(name), err
		}
	}
	for _, f := range fields {
		if d, ok := f.typ.(iceberg.DecimalType); ok && d.Scale() == 0 {
			return checkDecimalScale(r.Storage, m)
		}
	}
	return "", nil
}

func missingBoundsReason(field string) string {
	return fmt.Sprintf("the manifest list has no bounds for the values of partition field %q, so queries that filter on it miss rows", field)
}

// checkListRecord returns the reason why a manifest list record is inconsistent, or "". It also
// returns the fields whose missing bounds are ambiguous: either all values are null, or the writer
// stored empty bounds as null.
func checkListRecord(f File, fields []field) (reason string, ambiguous []field) {
	files := f.AddedFiles + f.ExistingFiles + f.DeletedFiles
	switch {
	case min(f.AddedFiles, f.ExistingFiles, f.DeletedFiles) < 0 || min(f.AddedRows, f.ExistingRows, f.DeletedRows) < 0:
		return "the manifest list has no file and row counts for it", nil
	case f.Partitions == nil || files == 0:
		return "", nil
	case len(*f.Partitions) != len(fields):
		return fmt.Sprintf("the manifest list summarizes the wrong number of partition fields (%d, expected %d)", len(*f.Partitions), len(fields)), nil
	}

	for i, b := range *f.Partitions {
		mustHaveBounds := !b.Null && (b.NaN == nil || !*b.NaN)
		canBeEmpty := fields[i].typ == iceberg.PrimitiveTypes.String || fields[i].typ == iceberg.PrimitiveTypes.Binary
		switch {
		case (b.Lower == nil) != (b.Upper == nil), b.Lower == nil && mustHaveBounds:
			return missingBoundsReason(fields[i].name), nil
		case b.Lower == nil && b.Null && canBeEmpty:
			ambiguous = append(ambiguous, fields[i])
		}
	}
	return "", ambiguous
}

// findNonNullField returns the name of a field that is non-null in some entry, or "".
func (r Reader) findNonNullField(ctx context.Context, m iceberg.ManifestFile, fields []field) (string, error) {
	for e, err := range r.Entries(ctx, m) {
		if err != nil {
			return "", err
		}
		values := e.DataFile().Partition()
		for _, f := range fields {
			if values[f.id] != nil {
				return f.name, nil
			}
		}
	}
	return "", nil
}

// checkDecimalScale returns a reason if a manifest's Avro schema omits the scale of a decimal.
// Avro defaults the scale to 0, but not every reader applies that default.
func checkDecimalScale(storage icebergio.IO, m iceberg.ManifestFile) (reason string, err error) {
	var schema any
	header, err := readHeader(storage, m.FilePath())
	if err == nil {
		err = json.Unmarshal(header.Schema(), &schema)
	}
	if err != nil {
		return "", fmt.Errorf("read schema: %w", err)
	}
	if lacksScale(schema) {
		return "its Avro schema lacks the scale of a decimal, without which some readers fail", nil
	}
	return "", nil
}

func lacksScale(part any) bool {
	switch p := part.(type) {
	case []any:
		return slices.ContainsFunc(p, lacksScale)
	case map[string]any:
		if p["logicalType"] == "decimal" && p["scale"] == nil {
			return true
		}
		return slices.ContainsFunc(slices.Collect(maps.Values(p)), lacksScale)
	default:
		return false
	}
}
