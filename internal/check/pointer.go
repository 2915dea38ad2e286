package check

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
)

// maxUnknownVersions is how many metadata files outside the table's history are read.
const maxUnknownVersions = 8

// checkLocation reports a table whose metadata file was copied out of its location.
func checkLocation(tbl *table.Table) []Finding {
	if !ownership.MetadataIsOutsideLocation(tbl.MetadataLocation(), tbl.Location(), tbl.Properties()) {
		return nil
	}
	subject := Finding{FileType: MetadataFile, File: tbl.MetadataLocation()}
	finding := subject.problem(CopiedMetadata, "it is outside the table's location, %s, so the table may depend on the files of another table", tbl.Location())

	// A system that generates Iceberg metadata keeps the manifest lists next to the metadata file.
	dir, _ := path.Split(subject.File)
	if head := tbl.CurrentSnapshot(); head != nil && store.IsInDirectory(head.ManifestList, dir) {
		finding = finding.asWarning()
	}
	return []Finding{finding}
}

// metadataListing holds the metadata files whose version is not below the table's.
type metadataListing struct {
	files []store.Object // newest first
	err   error
}

func listMetadata(ctx context.Context, src *source) (out metadataListing) {
	current := src.info.tbl.MetadataLocation()
	if _, nessie := src.info.tbl.Properties()["nessie.commit.id"]; nessie || current == "" {
		src.coverage.skip("the catalog pointer, because the catalog does not keep a single series of metadata files")
		return out
	}

	dir, _ := path.Split(current)
	for _, root := range tablepath.Outermost(dir, src.info.tbl.Properties()[table.WriteMetadataPathKey]) {
		for o, err := range src.files.List(ctx, root) {
			switch {
			case store.CannotList(err):
				src.coverage.skip("the catalog pointer, because listing is not permitted")
			case err != nil:
				out.err = err
			case metadatafile.IsName(o.Path) && metadatafile.Version(o.Path) >= metadatafile.Version(current):
				out.files = append(out.files, o)
			}
		}
	}

	slices.SortFunc(out.files, func(a, b store.Object) int {
		return cmp.Or(b.ModTime.Compare(a.ModTime), cmp.Compare(metadatafile.Version(b.Path), metadatafile.Version(a.Path)))
	})
	return out
}

// checkPointer compares the catalog's current metadata file with storage. latest was loaded after
// the listing, so it includes every listed version that was committed in time to have a successor.
func checkPointer(src *source, listing metadataListing, latest *table.Table) []Finding {
	subject := Finding{FileType: MetadataFile, File: latest.MetadataLocation()}
	if listing.err != nil {
		return []Finding{subject.unchecked(listing.err)}
	}
	findings := findUnknownCommits(src.files, listing.files, latest)

	// A REST catalog can serve a table without the file.
	listed := slices.ContainsFunc(listing.files, func(o store.Object) bool { return o.Path == subject.File })
	if !listed && subject.File == src.info.tbl.MetadataLocation() {
		if _, err := src.files.Size(subject.File); errors.Is(err, fs.ErrNotExist) {
			findings = append(findings, src.failedRequest(subject, err).asWarning())
		}
	}
	return findings
}

// findUnknownCommits returns the strongest evidence of commits that bypassed the catalog entry. It applies
// the rule of package gc to the newest files only: gc must classify every file before it deletes one, and
// fails on a file that it cannot read, whereas a check reports that file and continues.
func findUnknownCommits(storage *store.FS, files []store.Object, latest *table.Table) (out []Finding) {
	meta := latest.Metadata()
	current := path.Base(latest.MetadataLocation())
	known := map[string]bool{current: true}
	knownSinceMs := meta.LastUpdatedMillis()
	for entry := range meta.PreviousFiles() {
		known[path.Base(entry.MetadataFile)] = true
		knownSinceMs = min(knownSinceMs, entry.TimestampMs)
	}
	unknown := slices.DeleteFunc(slices.Clone(files), func(o store.Object) bool {
		return known[path.Base(o.Path)] || metadatafile.Version(o.Path) < metadatafile.Version(current)
	})

	for _, o := range unknown[:min(len(unknown), maxUnknownVersions)] {
		subject := Finding{FileType: MetadataFile, File: o.Path}
		raw, err := metadatafile.Read(storage, o.Path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return append(out, subject.unchecked(err))
		}

		var v struct {
			UUID      *uuid.UUID               `json:"table-uuid"`
			UpdatedMs int64                    `json:"last-updated-ms"`
			Log       []table.MetadataLogEntry `json:"metadata-log"`
		}
		if err != nil || metadatajson.Decode(raw, &v) != nil || v.UUID == nil || !catalog.IdentityOf(latest).HasUUID(*v.UUID) || len(v.Log) == 0 {
			continue
		}

		parent := v.Log[len(v.Log)-1]
		committedElsewhere := ownership.WasCommittedElsewhere(parent, known[path.Base(parent.MetadataFile)], knownSinceMs)
		subject.isFork = !slices.ContainsFunc(v.Log, func(e table.MetadataLogEntry) bool { return path.Base(e.MetadataFile) == current })
		switch {
		case committedElsewhere && v.UpdatedMs >= meta.LastUpdatedMillis():
			return []Finding{subject.problem(StalePointer, "it has newer commits than %s, to which the catalog points", current)}
		case committedElsewhere:
			return []Finding{subject.problem(StalePointer, "it has commits that the catalog lacks, and the table has since continued without them").asWarning()}
		case path.Base(parent.MetadataFile) == current && out == nil:
			subject.mayHaveFailed = true
			out = append(out, subject.problem(StalePointer, "it follows %s, to which the catalog points; "+
				"that is harmless if its commit failed or is still in progress", current).asWarning())
		}
	}
	return out
}
