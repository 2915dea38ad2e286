package steptest

import (
	"os"
	"strings"

	"github.com/apache/iceberg-go/puffin"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// DistinctCounts returns a snapshot's distinct counts by field ID, or nil if it has no statistics.
func (f *Fixture) DistinctCounts(snapshot *int64) map[int32]string {
	f.T.Helper()
	for file := range f.Load().Metadata().Statistics() {
		if file.SnapshotID == *snapshot {
			out := map[int32]string{}
			for _, b := range file.BlobMetadata {
				out[b.Fields[0]] = b.Properties["ndv"]
			}
			return out
		}
	}
	return nil
}

// RequireStatisticsMatchFiles checks all statistics metadata against the Puffin files.
func (f *Fixture) RequireStatisticsMatchFiles() {
	f.T.Helper()
	for file := range f.Load().Metadata().Statistics() {
		in, err := os.Open(strings.TrimPrefix(file.StatisticsPath, "file://"))
		require.NoError(f.T, err)
		r, err := puffin.NewReader(in)
		require.NoError(f.T, err)
		info, err := in.Stat()
		require.NoError(f.T, err)

		require.Equal(f.T, info.Size(), file.FileSizeInBytes)
		blobs := r.Blobs()
		last := blobs[len(blobs)-1]
		require.Equal(f.T, info.Size()-last.Offset-last.Length, file.FileFooterSizeInBytes)
		require.Equal(f.T, "compactor test", r.Properties()[puffin.CreatedBy])
		require.Len(f.T, blobs, len(file.BlobMetadata))
		for i, b := range file.BlobMetadata {
			require.Equal(f.T, b, table.BlobMetadata{
				Type: table.BlobType(blobs[i].Type), SnapshotID: blobs[i].SnapshotID, SequenceNumber: blobs[i].SequenceNumber,
				Fields: blobs[i].Fields, Properties: blobs[i].Properties,
			})
		}
		require.NoError(f.T, in.Close())
	}
}
