package engine

import (
	"cmp"
	"fmt"
	"path"
	"strings"

	"github.com/apache/iceberg-go/table"
	"github.com/twmb/murmur3"

	"compactor/internal/iceberg/property"
)

// dataPath returns the location of a new data file. name includes the partition path, if any.
//
// It follows Iceberg Java 1.11. With write.object-storage.enabled, a hash precedes the partition to
// spread requests across prefixes. If the data directory is outside the table location, the last two
// elements of that location follow the hash.
func dataPath(tbl *table.Table, name string) string {
	props := tbl.Properties()
	location := strings.TrimRight(tbl.Location(), "/")
	hashed := property.Bool(props, table.ObjectStoreEnabledKey, table.ObjectStoreEnabledDefault)
	legacyPath := ""
	if hashed {
		legacyPath = props["write.object-storage.path"]
	}
	root := strings.TrimRight(cmp.Or(props[table.WriteDataPathKey], legacyPath, props["write.folder-storage.path"], location+"/data"), "/")
	if !hashed {
		return root + "/" + name
	}

	separator := "/"
	if !property.Bool(props, table.WriteObjectStorePartitionedPathsKey, table.WriteObjectStorePartitionedPathsDefault) {
		name = path.Base(name)
		separator = "-"
	}
	if !strings.HasPrefix(root, location) {
		parent, base := path.Split(location)
		separator = "/" + path.Join(path.Base(parent), base) + "/"
	}
	return root + "/" + entropyPrefix(name) + separator + name
}

// entropyPrefix formats the low 20 bits of name's hash as path elements of 4, 4, 4 and 8 binary digits.
func entropyPrefix(name string) string {
	bits := fmt.Sprintf("%020b", murmur3.StringSum32(name)&(1<<20-1))
	return bits[:4] + "/" + bits[4:8] + "/" + bits[8:12] + "/" + bits[12:]
}
