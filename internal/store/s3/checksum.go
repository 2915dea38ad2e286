package s3

import (
	"crypto/md5"
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"strings"
)

// isDirectoryBucket reports whether a name belongs to a bucket or an access point of S3 Express One Zone.
func isDirectoryBucket(name string) bool {
	return strings.HasSuffix(name, "--x-s3") || strings.HasSuffix(name, "--xa-s3")
}

// usesCRC32 reports whether an upload is checked with CRC32 instead of MD5, which takes far more CPU time. Directory
// buckets reject MD5. An upload with CRC32 needs it for every part, and some stores return none for a copied part.
func (c *client) usesCRC32(bucket string, withCopies bool) bool {
	// Ceph and SeaweedFS ignore CRC32. Older releases of MinIO do too, but verify the signature, which covers
	// the body if there is no TLS.
	isChecked := c.endpoint == "" || (strings.HasPrefix(c.endpoint, "http://") && c.serverIs("MinIO"))
	return isDirectoryBucket(bucket) || (isChecked && !c.needsMD5 && !withCopies)
}

// checksumHeaders returns the value of one of the two headers. The SDK would send its own checksum in a
// trailer, which Ceph and other stores reject.
func checksumHeaders(body []byte, useCRC32 bool) (contentMD5, checksumCRC32 *string) {
	if useCRC32 {
		return nil, new(base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(body))))
	}
	sum := md5.Sum(body) //nolint:gosec // S3 uses MD5 to detect transmission errors, not tampering.
	return new(base64.StdEncoding.EncodeToString(sum[:])), nil
}
