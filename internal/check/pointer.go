package check

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/metadatajson"
	"compactor/internal/store"
)

// maxUnknownVersions is how many metadata files outside the table's history are read.
const maxUnknownVersions = 8

// versionPrefix matches the version in 00012-UUID.metadata.json and v12.metadata.json.
var versionPrefix = regexp.MustCompile(`^v?(\d{1,7})[-.]`)

// versionOf returns the version in the name of a metadata file, or 0.
func versionOf(location string) (version int) {
	if match := versionPrefix.FindStringSubmatch(path.Base(location)); match != nil {
		version, _ = strconv.Atoi(match[1]) // Seven digits always fit.
	}
	return version
}

// metadataListing holds the metadata files whose version is not below the table's.
type metadataListing struct {
	files []store.Object // newest first
	err   error
}

func (c *checker) listMetadata(ctx context.Context) (out metadataListing) {
	current := c.tbl.MetadataLocation()
	if _, nessie := c.tbl.Properties()["nessie.commit.id"]; nessie || current == "" {
		c.skip("the catalog pointer, because the catalog does not keep a single series of metadata files")
		return out
	}

	dir, _ := path.Split(current)
	for _, root := range outermost(dir, c.tbl.Properties()[table.WriteMetadataPathKey]) {
		for o, err := range c.files.List(ctx, root) {
			switch {
			case errors.Is(err, fs.ErrPermission) || errors.Is(err, store.ErrListNotSigned):
				c.skip("the catalog pointer, because listing is not permitted")
			case err != nil:
				out.err = err
			case strings.HasSuffix(strings.TrimSuffix(o.Path, ".gz"), ".metadata.json") && versionOf(o.Path) >= versionOf(current):
				out.files = append(out.files, o)
			}
		}
	}

	slices.SortFunc(out.files, func(a, b store.Object) int {
		return cmp.Or(b.ModTime.Compare(a.ModTime), cmp.Compare(versionOf(b.Path), versionOf(a.Path)))
	})
	return out
}

// checkPointer compares the catalog's current metadata file with storage. latest was loaded after
// the listing, so it includes every listed version that was committed in time to have a successor.
func (c *checker) checkPointer(listing metadataListing, latest *table.Table) []Finding {
	subject := Finding{FileType: MetadataFile, File: latest.MetadataLocation()}
	if listing.err != nil {
		return []Finding{subject.unchecked(listing.err)}
	}
	findings := c.findUnknownCommits(listing.files, latest)

	// A REST catalog can serve a table without the file.
	listed := slices.ContainsFunc(listing.files, func(o store.Object) bool { return o.Path == subject.File })
	if !listed && subject.File == c.tbl.MetadataLocation() {
		if _, err := Stat(c.files, subject.File); errors.Is(err, fs.ErrNotExist) {
			findings = append(findings, c.failedRequest(subject, err).asWarning())
		}
	}
	return findings
}

// findUnknownCommits returns the strongest evidence of commits that bypassed the catalog entry.
func (c *checker) findUnknownCommits(files []store.Object, latest *table.Table) (out []Finding) {
	meta, current := latest.Metadata(), path.Base(latest.MetadataLocation())
	known, knownSinceMs := map[string]bool{current: true}, meta.LastUpdatedMillis()
	for entry := range meta.PreviousFiles() {
		known[path.Base(entry.MetadataFile)] = true
		knownSinceMs = min(knownSinceMs, entry.TimestampMs)
	}
	unknown := slices.DeleteFunc(slices.Clone(files), func(o store.Object) bool {
		return known[path.Base(o.Path)] || versionOf(o.Path) < versionOf(current)
	})

	for _, o := range unknown[:min(len(unknown), maxUnknownVersions)] {
		subject := Finding{FileType: MetadataFile, File: o.Path}
		raw, err := catalog.ReadMetadata(c.files, o.Path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return append(out, subject.unchecked(err))
		}

		var v struct {
			UUID      string                   `json:"table-uuid"`
			UpdatedMs int64                    `json:"last-updated-ms"`
			Log       []table.MetadataLogEntry `json:"metadata-log"`
		}
		if err != nil || metadatajson.Decode(raw, &v) != nil || !strings.EqualFold(v.UUID, meta.TableUUID().String()) || len(v.Log) == 0 {
			continue
		}

		// Writers build only on committed versions, so an unknown parent was committed elsewhere.
		parent := v.Log[len(v.Log)-1]
		committedElsewhere := !known[path.Base(parent.MetadataFile)] && parent.TimestampMs > knownSinceMs
		switch {
		case committedElsewhere && v.UpdatedMs >= meta.LastUpdatedMillis():
			return []Finding{subject.problem(StalePointer, "it has newer commits than %s, to which the catalog points", current)}
		case committedElsewhere:
			return []Finding{subject.problem(StalePointer, "it has commits that the catalog lacks, and the table has since continued without them").asWarning()}
		case path.Base(parent.MetadataFile) == current && out == nil:
			out = append(out, subject.problem(StalePointer, "it follows %s, to which the catalog points; "+
				"that is harmless if its commit failed or is still in progress", current).asWarning())
		}
	}
	return out
}
