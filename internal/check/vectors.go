package check

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/puffin"

	"compactor/internal/iceberg/deletefile"
)

// maxFooters is the number of Puffin footers that are cached. Reading a footer once for each of its vectors
// would take quadratic time.
const maxFooters = 64

// puffinFooter holds the uncompressed deletion vectors of a Puffin file, by offset.
type puffinFooter map[int64]puffin.BlobMetadata

// countVector verifies a deletion vector's checksum and returns its cardinality.
func (r *contentReader) countVector(ctx context.Context, file io.ReaderAt, size int64, df iceberg.DataFile) (int64, error) {
	length := min(max(0, *cmp.Or(df.ContentSizeInBytes(), new(int64))), size)
	release, err := r.chunks.reserve(ctx, 2*length)
	if err != nil {
		return 0, err
	}
	defer release()

	vector, err := deletefile.ReadVectorBlob(file, size, df)
	if err != nil {
		return 0, err
	}
	r.bytes.Add(length)
	return vector.Cardinality(), nil
}

// checkPuffinFooter compares a readable deletion vector with the footer of its file. Query engines ignore the
// footer, but it is the only evidence that an entry points at the vector of another data file.
func checkPuffinFooter(footer puffinFooter, subject Finding, df iceberg.DataFile, cardinality int64) []Finding {
	blob := footer[*df.ContentOffset()]
	target := blob.Properties["referenced-data-file"]
	count, hasCount := blob.Properties["cardinality"]
	switch {
	case target != "" && target != deletefile.Target(df):
		return []Finding{subject.problem(InvalidEntry, "its entry applies it to %s, but it was written for %s, so queries can return wrong rows", deletefile.Target(df), target)}
	case target == "", blob.Length != *df.ContentSizeInBytes(), hasCount && count != strconv.FormatInt(cardinality, 10):
		return []Finding{subject.problem(Unrewritable, "compaction skips it because of its invalid Puffin footer").asWarning()}
	default:
		return nil
	}
}

func readPuffinFooter(ctx context.Context, src *source, subject Finding, size int64) (puffinFooter, []Finding) {
	r := src.contents
	r.mu.Lock()
	footer := r.footers[subject.File]
	r.mu.Unlock()
	if footer != nil {
		return footer, nil
	}

	footer = puffinFooter{}
	findings, readable := src.read(ctx, subject, size, func(file icebergio.File) error {
		reader, err := deletefile.NewPuffinReader(file)
		if err != nil {
			return fmt.Errorf("read footer: %w", err)
		}
		for _, blob := range reader.Blobs() {
			if isCompressed := blob.CompressionCodec != nil && *blob.CompressionCodec != ""; blob.Type == puffin.BlobTypeDeletionVector && !isCompressed {
				footer[blob.Offset] = blob
			}
		}
		return nil
	})
	if !readable {
		return nil, findings
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.footers) == maxFooters {
		clear(r.footers)
	}
	r.footers[subject.File] = footer
	return footer, nil
}
