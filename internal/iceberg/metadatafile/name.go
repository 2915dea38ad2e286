package metadatafile

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"strconv"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// versionedName matches a versioned metadata file name. One of its two groups captures the version.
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
		return "", fmt.Errorf("the name of the metadata file %s has no version: register the table with a copy named like 00001-UUID.metadata.json", current)
	}
	version, err := strconv.Atoi(match[1] + match[2])
	if err != nil {
		return "", fmt.Errorf("parse version of metadata file %s: %w", current, err)
	}

	properties := iceberg.Properties{}
	maps.Copy(properties, meta.Properties())
	properties[table.MetadataCompressionKey] = codecOf(meta)

	provider, err := table.LoadLocationProvider(meta.Location(), properties)
	if err != nil {
		return "", fmt.Errorf("choose location of metadata file: %w", err)
	}
	return provider.NewTableMetadataFileLocation(version + 1) //nolint:wrapcheck // The error names the codec.
}
