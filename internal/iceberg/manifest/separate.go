package manifest

import (
	"github.com/apache/iceberg-go"
)

const (
	// minSeparatedEntries is the size below which a manifest is cheap to read and to copy.
	minSeparatedEntries = 500
	// entriesPerSmallFile keeps the manifest of the small files in a lower tier than that of the others. They would
	// otherwise be merged and separated again in every run.
	entriesPerSmallFile = 8
	// maxHeldBytes bounds the memory of the entries that wait for Close.
	maxHeldBytes = 16 << 20
)

// heldEntries are the entries of small data files that a Writer has not written yet. The zero value holds none.
type heldEntries struct {
	smallBytes int64
	limit      int
	entries    []iceberg.ManifestEntry
	bytes      int64
}

// Separate makes Keep put the data files below smallBytes into a manifest of their own, if they are a small
// minority in sources. Compaction will replace them, and then need not read or copy the other entries.
func (w *Writer) Separate(smallBytes int64, sources []iceberg.ManifestFile) {
	if entries := CountEntries(sources...); entries >= minSeparatedEntries && w.content == iceberg.ManifestContentData {
		w.held = heldEntries{smallBytes: smallBytes, limit: entries / entriesPerSmallFile}
	}
}

// hold keeps the entry of a small file for Close. If there are too many, it ends the separation.
func (w *Writer) hold(e iceberg.ManifestEntry) error {
	w.held.entries = append(w.held.entries, e)
	w.held.bytes += EntryBytes(e)
	if len(w.held.entries) <= w.held.limit && w.held.bytes <= maxHeldBytes {
		return nil
	}
	return w.writeHeld()
}

func (w *Writer) writeHeld() error {
	entries := w.held.entries
	w.held = heldEntries{}
	for _, e := range entries {
		if err := w.Keep(e); err != nil {
			return err
		}
	}
	return nil
}
