package manifest

import (
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
)

// storedFields returns the partition fields of a spec with the types that new manifests declare.
//
// Iceberg Java stores the result of the day transform as an Avro date and also reads a plain int.
// DuckDB 1.5.2 stores a plain int and aborts on a date. New manifests therefore follow the table's
// existing ones. One sample is enough, because whoever reads the table can read all of them.
func (c *Commit) storedFields(spec iceberg.PartitionSpec, fields []field) ([]field, error) {
	if !slices.ContainsFunc(fields, func(f field) bool { return f.isDayTransform }) {
		return fields, nil
	}
	sample, err := c.samplePartition(spec)
	if err != nil {
		return nil, err
	}

	fields = slices.Clone(fields)
	for i, source := range sample {
		if isDayStoredAsInt(fields[i], source) {
			fields[i].typ = iceberg.PrimitiveTypes.Int32
		}
	}
	return fields, nil
}

// isDayStoredAsInt reports whether the result of a day transform is stored without the logical type date.
func isDayStoredAsInt(f field, source *avroField) bool {
	return f.isDayTransform && source != nil && typeName(source.typ) == typeName("int")
}

// samplePartition returns the stored fields of a spec in one manifest of the parent snapshot, or
// nil if the snapshot has no manifest of the spec.
func (c *Commit) samplePartition(spec iceberg.PartitionSpec) ([]*avroField, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if sample, known := c.samples[spec.ID()]; known {
		return sample, nil
	}

	manifests, err := Reader{Storage: c.storage}.List(*c.parent)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(manifests, func(m iceberg.ManifestFile) bool {
		return int(m.PartitionSpecID()) == spec.ID() && len(m.KeyMetadata()) == 0
	})
	if i < 0 {
		return nil, nil
	}

	sample, err := c.storedPartition(spec, manifests[i].FilePath())
	if err != nil {
		return nil, fmt.Errorf("read manifest %s: %w", manifests[i].FilePath(), err)
	}
	c.samples[spec.ID()] = sample
	return sample, nil
}

func (c *Commit) storedPartition(spec iceberg.PartitionSpec, path string) ([]*avroField, error) {
	header, err := readHeader(c.storage, path)
	if err != nil {
		return nil, err
	}
	layout, err := parseLayout(header.Schema())
	if err != nil {
		return nil, err
	}
	return matchPartition(&spec, layout.partition, header.Metadata["partition-spec"])
}
