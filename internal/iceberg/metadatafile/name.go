package metadatafile

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"compactor/internal/iceberg/property"
)

// IsName reports whether a path has the suffix of a metadata file. The codec precedes ".metadata.json" in
// current names, and follows it in those of older writers.
func IsName(location string) bool {
	return slices.ContainsFunc([]string{"", ".gz", ".zst", ".zstd"}, func(codec string) bool {
		return strings.HasSuffix(location, ".metadata.json"+codec)
	})
}

// MayBeCompressed reports whether the name of a metadata file has a codec in either position.
func MayBeCompressed(location string) bool {
	return path.Ext(strings.TrimSuffix(location, ".metadata.json")) != ""
}

// versionPrefix matches the version in 00012-UUID.metadata.json and v12.metadata.json.
var versionPrefix = regexp.MustCompile(`^v?(\d{1,7})[-.]`)

// Version returns the version in the name of a metadata file, or 0.
func Version(location string) (version int) {
	if match := versionPrefix.FindStringSubmatch(path.Base(location)); match != nil {
		version, _ = strconv.Atoi(match[1]) // Seven digits always fit.
	}
	return version
}

// versionedName matches the names from which iceberg-go can derive a successor, and so is stricter than
// versionPrefix. One of its two groups captures the version.
var versionedName = regexp.MustCompile(
	`^(?:v(\d+)(?:\.gz)?|(\d+)-[[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}(?:\.\w+)?)\.metadata\.json$`)

// HasUniqueName reports whether a file's name contains a UUID, and so identifies its contents. A
// recreated table can reuse vN.metadata.json.
func HasUniqueName(location string) bool {
	match := versionedName.FindStringSubmatch(path.Base(location))
	return match != nil && match[2] != ""
}

// NextLocation returns a unique location for the metadata file that follows current.
func NextLocation(meta table.Metadata, current string) (string, error) {
	match := versionedName.FindStringSubmatch(path.Base(current))
	if match == nil {
		return "", fmt.Errorf("the name of the metadata file %s has no version: pass a copy named like 00001-UUID.metadata.json to repair --repoint-to", current)
	}
	version, err := strconv.Atoi(match[1] + match[2])
	if err != nil {
		return "", fmt.Errorf("parse version of metadata file %s: %w", current, err)
	}

	extension, supported := map[string]string{
		table.MetadataCompressionCodecNone: "",
		table.MetadataCompressionCodecGzip: ".gz",
		table.MetadataCompressionCodecZstd: ".zstd",
	}[codecOf(meta)]
	if !supported {
		return "", fmt.Errorf("%s names the unsupported codec %q", table.MetadataCompressionKey, codecOf(meta))
	}
	return property.MetadataLocation(meta, fmt.Sprintf("%05d-%s%s.metadata.json", version+1, uuid.New(), extension)), nil
}

// markDigits is how many hexadecimal digits of a name's UUID Mark replaces. 74 bits remain random.
const markDigits = 12

// Mark changes the end of the UUID in a result of NextLocation, so that the name records the catalog entry
// for which the file is written. If that entry does not point to the file later, its commit has failed.
func Mark(location, entryID string) string {
	dir, name := path.Split(location)
	stem, extensions, _ := strings.Cut(name, ".")
	random := stem[:len(stem)-markDigits]
	sum := sha256.Sum256([]byte(random + entryID))
	return dir + random + hex.EncodeToString(sum[:])[:markDigits] + "." + extensions
}

// IsMarked reports whether location is a result of Mark for the catalog entry.
func IsMarked(location, entryID string) bool {
	return HasUniqueName(location) && Mark(location, entryID) == location
}
