package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/bloberror"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/sas"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// azureAPI adapts Azure Blob Storage to s3API. Each part of a multipart upload is a block, and the
// part's ETag is the block ID.
type azureAPI struct {
	open func(authority string) (*container.Client, error)
}

func (a azureAPI) blob(authority, key *string) (*blockblob.Client, error) {
	c, err := a.open(*authority)
	if err != nil {
		return nil, err
	}
	return c.NewBlockBlobClient(*key), nil
}

// HeadObject returns the properties of a blob.
func (a azureAPI) HeadObject(ctx context.Context, in *s3.HeadObjectInput, _ ...func(*s3.Options)) (*s3.HeadObjectOutput, error) {
	b, err := a.blob(in.Bucket, in.Key)
	if err != nil {
		return nil, err
	}
	p, err := b.GetProperties(ctx, nil)
	return &s3.HeadObjectOutput{ContentLength: p.ContentLength, LastModified: p.LastModified}, adaptAzureError(err)
}

// GetObject reads a range of a blob.
func (a azureAPI) GetObject(ctx context.Context, in *s3.GetObjectInput, _ ...func(*s3.Options)) (*s3.GetObjectOutput, error) {
	b, err := a.blob(in.Bucket, in.Key)
	if err != nil {
		return nil, err
	}

	var o blob.DownloadStreamOptions
	if o.Range, err = parseAzureRange(in.Range); err != nil {
		return nil, err
	}
	o.AccessConditions = &blob.AccessConditions{ModifiedAccessConditions: &blob.ModifiedAccessConditions{IfMatch: (*azcore.ETag)(in.IfMatch)}}
	r, err := b.DownloadStream(ctx, &o)
	return &s3.GetObjectOutput{
		Body: r.Body, ContentLength: r.ContentLength, ContentRange: r.ContentRange, ETag: (*string)(r.ETag), LastModified: r.LastModified,
	}, adaptAzureError(err)
}

func parseAzureRange(header *string) (r blob.HTTPRange, err error) {
	var last int64
	if _, err = fmt.Sscanf(*header, "bytes=%d-%d", &r.Offset, &last); err != nil {
		return r, fmt.Errorf("parse range %s: %w", *header, err)
	}
	r.Count = last - r.Offset + 1
	return r, nil
}

// ListObjectsV2 lists blobs. It omits the directories of an account with a hierarchical namespace,
// which differ from blobs only in their metadata.
func (a azureAPI) ListObjectsV2(ctx context.Context, in *s3.ListObjectsV2Input, _ ...func(*s3.Options)) (*s3.ListObjectsV2Output, error) {
	c, err := a.open(*in.Bucket)
	if err != nil {
		return nil, err
	}
	if in.Delimiter != nil {
		return listBlobPrefixes(ctx, c, in)
	}

	page, err := c.NewListBlobsFlatPager(&container.ListBlobsFlatOptions{
		Prefix: in.Prefix, Marker: in.ContinuationToken, Include: container.ListBlobsInclude{Metadata: true},
	}).NextPage(ctx)
	if err != nil {
		return nil, adaptAzureError(err)
	}

	out := &s3.ListObjectsV2Output{NextContinuationToken: page.NextMarker, IsTruncated: aws.Bool(aws.ToString(page.NextMarker) != "")}
	for _, o := range page.Segment.BlobItems {
		if aws.ToString(o.Metadata["hdi_isfolder"]) != "true" {
			out.Contents = append(out.Contents, types.Object{Key: o.Name, Size: o.Properties.ContentLength, LastModified: o.Properties.LastModified})
		}
	}
	return out, nil
}

// listBlobPrefixes returns a page of common prefixes, without the blobs next to them.
func listBlobPrefixes(ctx context.Context, c *container.Client, in *s3.ListObjectsV2Input) (*s3.ListObjectsV2Output, error) {
	page, err := c.NewListBlobsHierarchyPager(*in.Delimiter, &container.ListBlobsHierarchyOptions{Prefix: in.Prefix, Marker: in.ContinuationToken}).NextPage(ctx)
	if err != nil {
		return nil, adaptAzureError(err)
	}

	out := &s3.ListObjectsV2Output{NextContinuationToken: page.NextMarker, IsTruncated: aws.Bool(aws.ToString(page.NextMarker) != "")}
	for _, p := range page.Segment.BlobPrefixes {
		out.CommonPrefixes = append(out.CommonPrefixes, types.CommonPrefix{Prefix: p.Name})
	}
	return out, nil
}

// PutObject writes a blob.
func (a azureAPI) PutObject(ctx context.Context, in *s3.PutObjectInput, _ ...func(*s3.Options)) (*s3.PutObjectOutput, error) {
	b, err := a.blob(in.Bucket, in.Key)
	if err != nil {
		return nil, err
	}
	_, err = b.Upload(ctx, streaming.NopCloser(in.Body.(io.ReadSeeker)), nil)
	return &s3.PutObjectOutput{}, adaptAzureError(err)
}

// DeleteObject deletes a blob.
func (a azureAPI) DeleteObject(ctx context.Context, in *s3.DeleteObjectInput, _ ...func(*s3.Options)) (*s3.DeleteObjectOutput, error) {
	b, err := a.blob(in.Bucket, in.Key)
	if err != nil {
		return nil, err
	}
	_, err = b.Delete(ctx, nil)
	return &s3.DeleteObjectOutput{}, adaptAzureError(err)
}

// DeleteObjects is unsupported, because Azure's batch API does not accept every kind of credential.
func (a azureAPI) DeleteObjects(context.Context, *s3.DeleteObjectsInput, ...func(*s3.Options)) (*s3.DeleteObjectsOutput, error) {
	return nil, azureError{&azcore.ResponseError{StatusCode: http.StatusNotImplemented}}
}

// CreateMultipartUpload generates a prefix for block IDs. Azure needs no request to start an upload.
func (a azureAPI) CreateMultipartUpload(context.Context, *s3.CreateMultipartUploadInput, ...func(*s3.Options)) (*s3.CreateMultipartUploadOutput, error) {
	return &s3.CreateMultipartUploadOutput{UploadId: aws.String(rand.Text())}, nil
}

func blockID(upload *string, part *int32) string {
	return base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%s-%05d", *upload, *part))
}

// UploadPart sends a block.
func (a azureAPI) UploadPart(ctx context.Context, in *s3.UploadPartInput, _ ...func(*s3.Options)) (*s3.UploadPartOutput, error) {
	b, err := a.blob(in.Bucket, in.Key)
	if err != nil {
		return nil, err
	}

	var o blockblob.StageBlockOptions
	if in.ContentMD5 != nil {
		sum, err := base64.StdEncoding.DecodeString(*in.ContentMD5)
		if err != nil {
			return nil, fmt.Errorf("decode part checksum: %w", err)
		}
		o.TransactionalValidation = blob.TransferValidationTypeMD5(sum)
	}

	name := blockID(in.UploadId, in.PartNumber)
	_, err = b.StageBlock(ctx, name, streaming.NopCloser(in.Body.(io.ReadSeeker)), &o)
	return &s3.UploadPartOutput{ETag: &name}, adaptAzureError(err)
}

// UploadPartCopy stages a block from a range of another blob. It does not retry.
func (a azureAPI) UploadPartCopy(ctx context.Context, in *s3.UploadPartCopyInput, _ ...func(*s3.Options)) (*s3.UploadPartCopyOutput, error) {
	b, err := a.blob(in.Bucket, in.Key)
	if err != nil {
		return nil, err
	}

	o := blockblob.StageBlockFromURLOptions{SourceModifiedAccessConditions: &blob.SourceModifiedAccessConditions{
		SourceIfMatch: (*azcore.ETag)(in.CopySourceIfMatch),
	}}
	if o.Range, err = parseAzureRange(in.CopySourceRange); err != nil {
		return nil, err
	}

	authority, key, _ := strings.Cut(*in.CopySource, "/")
	if key, err = url.PathUnescape(key); err != nil {
		return nil, fmt.Errorf("parse copy source: %w", err)
	}
	c, err := a.open(authority)
	if err != nil {
		return nil, err
	}
	source, err := sourceURL(c.NewBlobClient(key))
	if err != nil {
		return nil, err
	}

	name := blockID(in.UploadId, in.PartNumber)
	_, err = b.StageBlockFromURL(policy.WithRetryOptions(ctx, policy.RetryOptions{MaxRetries: -1}), name, source, &o)
	return &s3.UploadPartCopyOutput{CopyPartResult: &types.CopyPartResult{ETag: &name}}, adaptAzureError(err)
}

// CompleteMultipartUpload commits the staged blocks. It is idempotent.
func (a azureAPI) CompleteMultipartUpload(ctx context.Context, in *s3.CompleteMultipartUploadInput, _ ...func(*s3.Options)) (*s3.CompleteMultipartUploadOutput, error) {
	b, err := a.blob(in.Bucket, in.Key)
	if err != nil {
		return nil, err
	}

	names := make([]string, len(in.MultipartUpload.Parts))
	for i, p := range in.MultipartUpload.Parts {
		names[i] = *p.ETag
	}
	_, err = b.CommitBlockList(ctx, names, nil)
	return &s3.CompleteMultipartUploadOutput{}, adaptAzureError(err)
}

// AbortMultipartUpload does nothing. Azure discards uncommitted blocks after a week.
func (a azureAPI) AbortMultipartUpload(context.Context, *s3.AbortMultipartUploadInput, ...func(*s3.Options)) (*s3.AbortMultipartUploadOutput, error) {
	return &s3.AbortMultipartUploadOutput{}, nil
}

// ListMultipartUploads returns no uploads, because they never need to be aborted.
func (a azureAPI) ListMultipartUploads(context.Context, *s3.ListMultipartUploadsInput, ...func(*s3.Options)) (*s3.ListMultipartUploadsOutput, error) {
	return &s3.ListMultipartUploadsOutput{}, nil
}

// sourceURLLifetime is how long the signed URL of a copy source is valid.
const sourceURLLifetime = time.Hour

// sourceURL returns a URL from which Azure can read a copy source. With an account key, it signs the
// URL. A SAS token is already part of the URL, and copySourceAuthPolicy handles OAuth.
func sourceURL(b *blob.Client) (string, error) {
	address, err := b.GetSASURL(sas.BlobPermissions{Read: true}, time.Now().Add(sourceURLLifetime), nil)
	switch {
	case errors.Is(err, bloberror.MissingSharedKeyCredential):
		return b.URL(), nil
	case err != nil:
		return "", fmt.Errorf("sign URL of copy source: %w", err)
	}
	return address, nil
}

// copySourceAuthPolicy authorizes the source of a copy with the request's own OAuth token.
type copySourceAuthPolicy struct{}

// Do implements policy.Policy.
func (copySourceAuthPolicy) Do(req *policy.Request) (*http.Response, error) {
	h := req.Raw().Header
	isCopy := h["x-ms-copy-source"] != nil //nolint:staticcheck // The SDK uses this non-canonical key.
	if token := h.Get("Authorization"); isCopy && strings.HasPrefix(token, "Bearer ") {
		h.Set("X-Ms-Copy-Source-Authorization", token)
	}
	return req.Next() //nolint:wrapcheck // A policy passes errors through.
}

// azureError adapts an Azure error response to the S3 client's error interfaces.
type azureError struct{ *azcore.ResponseError }

func adaptAzureError(err error) error {
	if r, ok := errors.AsType[*azcore.ResponseError](err); ok {
		return azureError{r}
	}
	if _, ok := errors.AsType[*url.Error](err); ok {
		return &smithyhttp.RequestSendError{Err: redactQuery(err)} // The URL of an unsent request is not yet redacted.
	}
	return err
}

func (e azureError) Error() string {
	return fmt.Sprintf("%s (%d)", cmp.Or(e.ErrorCode(), http.StatusText(e.StatusCode)), e.StatusCode)
}

func (e azureError) ErrorCode() string             { return e.ResponseError.ErrorCode }
func (e azureError) ErrorMessage() string          { return e.Error() }
func (e azureError) ErrorFault() smithy.ErrorFault { return smithy.FaultUnknown }
func (e azureError) HTTPStatusCode() int           { return e.StatusCode }
