package planner

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize/english"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
)

// tableSkipReason returns why no file of the table can be rewritten, or "".
func tableSkipReason(tbl *table.Table) string {
	if _, reason := TableLimitation(tbl); reason != "" {
		return reason
	}
	if format := tbl.Properties().Get(table.WriteFormatDefaultKey, table.WriteFormatDefaultDefault); !strings.EqualFold(format, "parquet") {
		return writeFormatReason(format)
	}
	return unwritableReason(tbl)
}

func hasEncryptionKeys(meta table.Metadata) bool {
	for range meta.EncryptionKeys() {
		return true
	}
	return false
}

// fileSkipReason returns why f cannot be rewritten, or "", and the limitation behind that, if any.
func (p *Plan) fileSkipReason(tbl *table.Table, f File) (outcome.Limitation, string) {
	switch {
	case !isParquet(f.Data):
		return FileLimitation(f.Data), fmt.Sprintf("%s data files cannot be read", f.Data.FileFormat())
	case len(f.Data.KeyMetadata()) > 0:
		return outcome.LimitationEncryption, "encrypted data file"
	case p.Snapshot.IsDuplicate(f.Data.FilePath()):
		return "", reasonDuplicate
	case f.Entry.borrowed: // Its equality deletes may not be loaded.
		return "", "the data file belongs to another batch"
	}

	if p.specs == nil {
		p.specs = manifest.NewSpecs(tbl.Metadata())
	}
	if reason := p.specs.UnwritableReason(f.Entry.Spec()); reason != "" { // Removing the file rewrites its manifest.
		return "", reason
	}

	if deleteFile := p.Snapshot.crossPartitionRefs[f.Data.FilePath()]; deleteFile != "" {
		return "", fmt.Sprintf("delete file %s references it from another partition: some readers apply it and some do not", deleteFile)
	}
	for _, d := range f.Applied.Entries() {
		if !isParquet(d.File) {
			return FileLimitation(d.File), fmt.Sprintf("%s delete files cannot be read", d.File.FileFormat())
		}
		if len(d.File.KeyMetadata()) > 0 {
			return outcome.LimitationEncryption, "encrypted delete file"
		}
	}
	return "", ""
}

// Skips groups skipped files by reason, in order of first occurrence.
type Skips []Skip

// AddFile records a skipped file.
func (s *Skips) AddFile(df iceberg.DataFile, reason string) { s.addFile(df, "", reason) }

func (s *Skips) addFile(df iceberg.DataFile, limitation outcome.Limitation, reason string) {
	i := slices.IndexFunc(*s, func(known Skip) bool { return known.Reason == reason })
	if i < 0 {
		i = len(*s)
		*s = append(*s, Skip{Subject: "file " + df.FilePath(), Reason: reason, Limitation: limitation})
	}

	known := &(*s)[i]
	if known.Files == 1 {
		known.Subject += " and others"
	}
	known.Files++
	known.Bytes += df.FileSizeBytes()
}

func (s *Skips) addGroup(g Group, reason string) {
	*s = append(*s, Skip{Subject: g.Name(), Reason: reason, Files: len(g.Files), Bytes: g.Bytes})
}

// Name returns a description of the group for messages.
func (g Group) Name() string {
	where := cmp.Or(g.Partition, fmt.Sprintf("spec %d", g.SpecID))
	files := english.Plural(len(g.Files), "file", "")
	if g.ID == "" {
		return fmt.Sprintf("group of %s in %s", files, where)
	}
	return fmt.Sprintf("%s (%s in %s)", g.ID, files, where)
}

// unwritableReason returns why outputs could not be written or committed, or "". Checking this during
// planning avoids wasted work.
func unwritableReason(tbl *table.Table) string {
	props := tbl.Properties()
	if !slices.Contains(writableCodecs, CodecName(props)) {
		return fmt.Sprintf("%s is %q; only %s can be written", CompressionCodecKey, props[CompressionCodecKey], strings.Join(writableCodecs, ", "))
	}

	for _, key := range []string{
		table.WriteTargetFileSizeBytesKey, table.ParquetRowGroupLimitKey,
		"write.parquet.row-group-size-bytes", "write.parquet.page-size-bytes",
		"write.parquet.page-row-limit", "write.parquet.dict-size-bytes", "write.parquet.bloom-filter-max-bytes",
	} {
		if value, set := props[key]; set {
			if n, err := strconv.ParseInt(value, 10, 64); err != nil || n < 1 {
				return fmt.Sprintf("%s is %q, which is not a positive number", key, value)
			}
		}
	}

	if reason := cmp.Or(invalidLevelReason(props), invalidBloomReason(props)); reason != "" {
		return reason
	}
	return manifest.UnwritableReason(tbl.Metadata(), tbl.Spec())
}

// invalidLevelReason returns why the compression level is invalid for the codec, or "".
func invalidLevelReason(props iceberg.Properties) string {
	value, set := props[CompressionLevelKey]
	if !set {
		return ""
	}
	level, err := strconv.Atoi(value)
	if err != nil {
		return fmt.Sprintf("%s is %q, which is not a number", CompressionLevelKey, value)
	}

	codec := CodecName(props)
	bounds, hasLevels := map[string][2]int{"zstd": {-5, 22}, "gzip": {-3, 9}, "brotli": {-1, 11}}[codec]
	if hasLevels && (level < bounds[0] || level > bounds[1]) {
		return fmt.Sprintf("%s is %d; %s has levels from %d to %d", CompressionLevelKey, level, codec, bounds[0], bounds[1])
	}
	return ""
}

// invalidBloomReason returns why a Bloom filter property is invalid, or "".
func invalidBloomReason(props iceberg.Properties) string {
	for _, key := range slices.Sorted(maps.Keys(props)) {
		if strings.HasPrefix(key, BloomRatePrefix) {
			if rate, err := strconv.ParseFloat(props[key], 64); err != nil || !(rate > 0 && rate < 1) {
				return fmt.Sprintf("%s is %q, which is not a probability between 0 and 1", key, props[key])
			}
		}
		if strings.HasPrefix(key, BloomValuesPrefix) {
			if n, err := strconv.ParseInt(props[key], 10, 32); err != nil || n < 1 {
				return fmt.Sprintf("%s is %q, which is not a positive 32-bit integer", key, props[key])
			}
		}
	}
	return ""
}

// findNestedVariant returns a column that has a variant inside a list or map, or "". iceberg-go can
// write such columns but cannot read them.
func findNestedVariant(sc *iceberg.Schema) string {
	isVariant := func(t iceberg.Type) bool { _, is := t.(iceberg.VariantType); return is }
	for _, field := range sc.Fields() {
		if ContainsType(field.Type, func(t iceberg.Type) bool {
			switch t.(type) {
			case *iceberg.ListType, *iceberg.MapType:
				return ContainsType(t, isVariant)
			}
			return false
		}) {
			return field.Name
		}
	}
	return ""
}

// Skip describes a table, group or set of files that is deliberately not rewritten.
type Skip struct {
	Subject    string             `json:"subject"`
	Reason     string             `json:"reason"`
	Limitation outcome.Limitation `json:"limitation,omitempty"`
	Files      int                `json:"files,omitempty"`
	Bytes      int64              `json:"bytes,omitempty"`
}

// wholeTable is the Skip.Subject of a skipped table.
const wholeTable = "table"

// String returns the subject and the reason.
func (s Skip) String() string {
	if s.Subject == wholeTable {
		return s.Reason
	}
	return s.Subject + ": " + s.Reason
}
