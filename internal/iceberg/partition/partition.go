// Package partition turns partition values into map keys, directories and display names.
package partition

import (
	"cmp"
	"fmt"
	"math"
	"math/big"
	"net/url"
	"reflect"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/scalar"
	"compactor/internal/tablename"
)

// Key encodes a partition tuple as a map key. Values are typed, so null differs from the
// string "null". Integers of different widths are equal, to allow for type promotion.
func Key(spec iceberg.PartitionSpec, values map[int]any) string {
	key := make([]byte, 0, 64)
	for _, field := range spec.Fields() {
		encoded := "n"
		if v := values[field.FieldID]; v != nil {
			encoded = ValueKey(v)
		}
		key = append(strconv.AppendInt(key, int64(field.FieldID), 10), ':')
		key = append(strconv.AppendInt(key, int64(len(encoded)), 10), ':')
		key = append(key, encoded...)
	}
	return string(key)
}

// KeyOf returns the Key of a file of the table that has meta. All files of an unknown spec have the same key.
func KeyOf(meta table.Metadata, df iceberg.DataFile) string {
	return Key(*cmp.Or(meta.PartitionSpecByID(int(df.SpecID())), iceberg.UnpartitionedSpec), df.Partition())
}

// ValueKey encodes a partition value, prefixed with a letter for its type.
func ValueKey(v any) string {
	switch p := scalar.Normalize(v).(type) {
	case nil:
		return fmt.Sprintf("o%T|%v", v, v)
	case bool:
		return fmt.Sprintf("b%t", p)
	case int64:
		return "i" + strconv.FormatInt(p, 10)
	case float64:
		return fmt.Sprintf("f%x", math.Float64bits(p))
	case *big.Int:
		return "d" + p.String()
	default:
		if reflect.TypeOf(v).Kind() == reflect.String {
			return fmt.Sprintf("s%s", p)
		}
		return fmt.Sprintf("x%x", p)
	}
}

// Name returns the unescaped partition path for display. The string "null" is quoted.
func Name(spec iceberg.PartitionSpec, schema *iceberg.Schema, df iceberg.DataFile) string {
	parts := strings.Split(Path(spec, schema, df), "/")
	values := df.Partition()
	for i, part := range parts {
		if plain, err := url.QueryUnescape(part); err == nil {
			parts[i] = tablename.Escape(plain)
		}
		if before, null := strings.CutSuffix(part, "=null"); null && len(parts) == spec.NumFields() && values[spec.Field(i).FieldID] != nil {
			parts[i] = before + "='null'"
		}
	}
	return strings.Join(parts, "/")
}

// Path returns a partition's directory, such as p=a/d=2024-01-01, or "" if unpartitioned.
func Path(spec iceberg.PartitionSpec, schema *iceberg.Schema, df iceberg.DataFile) string {
	if spec.IsUnpartitioned() {
		return ""
	}
	return spec.PartitionToPath(table.GetPartitionRecord(df, spec.PartitionType(schema)), schema)
}

// IdentityFields returns the partition fields that use the identity transform.
func IdentityFields(spec iceberg.PartitionSpec) []iceberg.PartitionField {
	var out []iceberg.PartitionField
	for _, field := range spec.Fields() {
		switch field.Transform.(type) {
		case iceberg.IdentityTransform, *iceberg.IdentityTransform:
			out = append(out, field)
		}
	}
	return out
}

// Keys computes the Key of consecutive files of one spec, which often share their
// partition. It is not safe for concurrent use.
type Keys struct {
	Spec iceberg.PartitionSpec

	previous iceberg.DataFile
	key      string
}

// Of returns the key of a file's partition.
func (k *Keys) Of(df iceberg.DataFile) string {
	if !manifest.KnownSamePartition(df, k.previous) {
		k.previous = df
		k.key = Key(k.Spec, df.Partition())
	}
	return k.key
}

// Hash returns a hash of the spec and the partition of a file.
func (k *Keys) Hash(df iceberg.DataFile) uint64 {
	return xxh3.HashStringSeed(k.Of(df), uint64(k.Spec.ID()))
}

// KeysByManifest returns one Keys for each manifest, so that the manifests can be read concurrently.
func KeysByManifest(specs manifest.Specs, manifests []iceberg.ManifestFile) []Keys {
	keys := make([]Keys, len(manifests))
	for i, m := range manifests {
		keys[i].Spec = specs[int(m.PartitionSpecID())].PartitionSpec
	}
	return keys
}
