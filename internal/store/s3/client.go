//nolint:wrapcheck // The SDK names the operation, and package remote translates the error.
package s3

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"compactor/internal/store"
	"compactor/internal/store/remote"
	"compactor/internal/store/transport"
)

// client implements remote.Client.
type client struct {
	api      *s3.Client
	settings settings
	server   *transport.Server
	endpoint string // empty for AWS
	needsMD5 bool   // the settings rule out CRC32

	defaultEncryption sync.Map // store.Encryption by bucket, once a signer has refused a key; see sendWithKey
}

func (c *client) Stat(ctx context.Context, loc remote.Location) (store.Object, error) {
	out, err := c.api.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &loc.Bucket, Key: &loc.Key, VersionId: optional(loc.VersionID)})
	if err != nil {
		return store.Object{}, err
	}
	o := store.Object{Size: aws.ToInt64(out.ContentLength), ModTime: aws.ToTime(out.LastModified)}
	if id := aws.ToString(out.VersionId); id != store.NullVersion { // A delete replaces the null version while versioning is suspended.
		o.VersionID = id
	}
	o.Protection = c.protectionOf(out.ServerSideEncryption, out.SSEKMSKeyId, out.TagCount)
	isRetrieved := strings.Contains(aws.ToString(out.Restore), `ongoing-request="false"`)
	o.IsArchived = out.ArchiveStatus != "" || (isArchiveClass(out.StorageClass) && !isRetrieved)
	return o, nil
}

func isArchiveClass(class types.StorageClass) bool {
	return class == types.StorageClassGlacier || class == types.StorageClassDeepArchive
}

func (c *client) Get(ctx context.Context, from remote.Range) (remote.Response, error) {
	if from.VersionID != "" {
		from.ETag = "" // A version does not change, and SeaweedFS would compare the ETag with that of the current version.
	}
	out, err := c.api.GetObject(ctx, &s3.GetObjectInput{
		Bucket: &from.Bucket, Key: &from.Key, VersionId: optional(from.VersionID), Range: rangeHeader(from), IfMatch: optional(from.ETag),
	})
	if err != nil {
		return remote.Response{}, err
	}
	return remote.Response{
		Body: out.Body, ContentLength: out.ContentLength, ContentRange: out.ContentRange, ETag: out.ETag, LastModified: out.LastModified,
		Protection: c.protectionOf(out.ServerSideEncryption, out.SSEKMSKeyId, out.TagCount),
	}, nil
}

func (c *client) Put(ctx context.Context, loc remote.Location, body []byte) error {
	contentMD5, crc := checksumHeaders(body, c.usesCRC32(loc.Bucket, false))
	return c.create(ctx, loc, func(h objectHeaders) error {
		_, err := c.api.PutObject(ctx, &s3.PutObjectInput{
			Bucket: &loc.Bucket, Key: &loc.Key, Body: bytes.NewReader(body), ContentMD5: contentMD5, ChecksumCRC32: crc,
			ServerSideEncryption: h.encryption, SSEKMSKeyId: h.key, StorageClass: h.class, ACL: c.settings.acl, Tagging: h.tagging,
		})
		return err
	})
}

// objectHeaders are the headers of a new object that depend on its source, and on what the object store accepts.
type objectHeaders struct {
	encryption   types.ServerSideEncryption
	key, tagging *string
	class        types.StorageClass
}

// create calls send, which starts to write the object at loc, and calls it again if other headers may succeed.
func (c *client) create(ctx context.Context, loc remote.Location, send func(objectHeaders) error) error {
	return c.sendWithKey(ctx, loc, func(method types.ServerSideEncryption, key *string) error {
		return c.sendWithClass(ctx, func(class types.StorageClass) error {
			return c.sendWithTags(ctx, func(tagging *string) error {
				return send(objectHeaders{encryption: method, key: key, tagging: tagging, class: class})
			})
		})
	})
}

// sendWithClass calls send with the storage class of a new object, which is the configured one. A temporary copy gets
// the standard class instead, because the cheaper classes bill at least 30 days. If a bucket policy or the object store
// rejects that, send is called again with the configured class.
func (c *client) sendWithClass(ctx context.Context, send func(types.StorageClass) error) error {
	configured := c.settings.storageClass
	if store.ModelOf(ctx).IsTemporary() && configured != "" && configured != types.StorageClassStandard {
		if err := send(types.StorageClassStandard); !isDenied(err) && store.HTTPStatus(err) != http.StatusBadRequest {
			return err
		}
	}
	return send(configured)
}

func (c *client) Delete(ctx context.Context, loc remote.Location) error {
	_, err := c.api.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &loc.Bucket, Key: &loc.Key})
	return err
}

func (c *client) List(ctx context.Context, q remote.Query) (page remote.Page, _ error) {
	in := &s3.ListObjectsV2Input{Bucket: &q.Dir.Bucket, Prefix: &q.Dir.Key, ContinuationToken: optional(q.Token), EncodingType: types.EncodingTypeUrl}
	if !isDirectoryBucket(q.Dir.Bucket) { // It accepts only prefixes that end in a slash.
		in.Prefix = new(q.Dir.Key + q.NamePrefix)
	}
	if q.Token == "" {
		in.StartAfter = optional(q.After)
	}
	if q.DirsOnly {
		in.Delimiter = new("/")
	}
	out, err := c.api.ListObjectsV2(ctx, in)
	if err != nil {
		return page, err
	}

	now := c.server.Now()
	if q.DirsOnly {
		for _, dir := range out.CommonPrefixes {
			page.Objects = append(page.Objects, store.Object{Path: decodeKey(dir.Prefix, out.EncodingType), ListedAt: now})
		}
	} else {
		for _, o := range out.Contents {
			page.Objects = append(page.Objects, store.Object{
				Path: decodeKey(o.Key, out.EncodingType), Size: aws.ToInt64(o.Size), ModTime: aws.ToTime(o.LastModified), ListedAt: now,
				IsArchived: isArchiveClass(types.StorageClass(o.StorageClass)),
			})
		}
	}
	if aws.ToBool(out.IsTruncated) {
		page.Next = aws.ToString(out.NextContinuationToken)
	}
	page.CanSeek = !isDirectoryBucket(q.Dir.Bucket) && c.serverIs(amazonServer, "MinIO", googleServer)
	return page, nil
}

// decodeKey returns a key from a listing whose response has declared the given encoding. Listings request URL encoding,
// because XML cannot represent control characters. Some object stores ignore that request.
func decodeKey(key *string, encoding types.EncodingType) string {
	if decoded, err := url.QueryUnescape(aws.ToString(key)); err == nil && encoding == types.EncodingTypeUrl {
		return decoded
	}
	return aws.ToString(key)
}

func (c *client) IsRetryable(err error) bool { return c.api.Options().Retryer.IsErrorRetryable(err) }

// googleServer is the Server header of Google Cloud Storage.
const googleServer = "UploadServer"

// serverIs reports whether the latest Server header begins with one of the products.
func (c *client) serverIs(products ...string) bool {
	return slices.ContainsFunc(products, func(product string) bool { return strings.HasPrefix(c.server.Name(), product) })
}

// StartUpload creates a multipart upload. Its encryption also covers copied parts.
func (c *client) StartUpload(ctx context.Context, loc remote.Location, withCopies bool) (remote.Upload, error) {
	u := &upload{api: c.api, loc: loc, useCRC32: c.usesCRC32(loc.Bucket, withCopies)}
	in := &s3.CreateMultipartUploadInput{Bucket: &loc.Bucket, Key: &loc.Key, ACL: c.settings.acl}
	if u.useCRC32 {
		in.ChecksumAlgorithm = types.ChecksumAlgorithmCrc32
	}

	err := c.create(ctx, loc, func(h objectHeaders) error {
		in.ServerSideEncryption, in.SSEKMSKeyId = h.encryption, h.key
		in.StorageClass = h.class
		in.Tagging = h.tagging
		out, err := c.api.CreateMultipartUpload(ctx, in)
		if err == nil {
			u.id = out.UploadId
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return u, nil
}

// upload implements remote.Upload.
type upload struct {
	api      *s3.Client
	loc      remote.Location
	id       *string
	useCRC32 bool

	mu        sync.Mutex // guards completed; parts finish in any order
	completed []types.CompletedPart
}

func (u *upload) recordPart(part types.CompletedPart) {
	if !u.useCRC32 {
		part.ChecksumCRC32 = nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.completed = append(u.completed, part)
}

func (u *upload) PutPart(ctx context.Context, part int32, body []byte) error {
	contentMD5, crc := checksumHeaders(body, u.useCRC32)
	out, err := u.api.UploadPart(ctx, &s3.UploadPartInput{
		Bucket: &u.loc.Bucket, Key: &u.loc.Key, UploadId: u.id,
		PartNumber: &part, Body: bytes.NewReader(body), ContentMD5: contentMD5, ChecksumCRC32: crc,
	})
	if err != nil {
		return err
	}
	u.recordPart(types.CompletedPart{PartNumber: &part, ETag: out.ETag, ChecksumCRC32: out.ChecksumCRC32})
	return nil
}

var errMissingETag = errors.New("the response to a copy request has no ETag")

func (u *upload) CopyPart(ctx context.Context, part int32, from remote.Range) error {
	out, err := u.api.UploadPartCopy(ctx, u.copyInput(part, from), func(o *s3.Options) { o.Retryer = retry.AddWithMaxAttempts(o.Retryer, 1) })
	if err != nil {
		return err
	}
	if out.CopyPartResult == nil || out.CopyPartResult.ETag == nil {
		return errMissingETag
	}
	u.recordPart(types.CompletedPart{PartNumber: &part, ETag: out.CopyPartResult.ETag, ChecksumCRC32: out.CopyPartResult.ChecksumCRC32})
	return nil
}

func (u *upload) ProbeCopy(ctx context.Context, from remote.Range) error {
	_, err := u.api.UploadPartCopy(ctx, u.copyInput(1, from))
	return err
}

func (u *upload) copyInput(part int32, from remote.Range) *s3.UploadPartCopyInput {
	return &s3.UploadPartCopyInput{
		Bucket: &u.loc.Bucket, Key: &u.loc.Key, UploadId: u.id, PartNumber: &part,
		CopySource: new(copySource(from.Location)), CopySourceRange: rangeHeader(from), CopySourceIfMatch: optional(from.ETag),
	}
}

func (u *upload) Complete(ctx context.Context, _ int32) error {
	slices.SortFunc(u.completed, func(a, b types.CompletedPart) int { return int(*a.PartNumber - *b.PartNumber) })
	_, err := u.api.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
		Bucket: &u.loc.Bucket, Key: &u.loc.Key, UploadId: u.id, MultipartUpload: &types.CompletedMultipartUpload{Parts: u.completed},
	})
	if remote.ErrorCode(err) == "NoSuchUpload" {
		return fmt.Errorf("%w: %w", remote.ErrUploadGone, err)
	}
	return err
}

func (u *upload) Abort(ctx context.Context) error {
	_, err := u.api.AbortMultipartUpload(ctx, &s3.AbortMultipartUploadInput{Bucket: &u.loc.Bucket, Key: &u.loc.Key, UploadId: u.id})
	if remote.ErrorCode(err) == "NoSuchUpload" {
		return nil
	}
	return err
}

// copySource escapes a location for the copy source header, preserving slashes.
func copySource(loc remote.Location) string {
	return loc.Bucket + "/" + strings.ReplaceAll(strings.ReplaceAll(url.QueryEscape(loc.Key), "+", "%20"), "%2F", "/")
}

func rangeHeader(r remote.Range) *string {
	return new(fmt.Sprintf("bytes=%d-%d", r.Offset, r.Offset+r.Length-1))
}

// optional returns nil for an empty string, so that the SDK omits the parameter.
func optional(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}
