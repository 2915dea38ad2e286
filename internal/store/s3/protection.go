package s3

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"path"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"compactor/internal/store"
	"compactor/internal/store/remote"
)

// amazonServer is the Server header of Amazon S3.
const amazonServer = "AmazonS3"

// protectionOf interprets the headers of a response to GET or HEAD. It returns nil if there is nothing to inherit.
func (c *client) protectionOf(method types.ServerSideEncryption, key *string, tagCount *int32) *store.Protection {
	p := store.Protection{HasTags: aws.ToInt32(tagCount) > 0}
	switch method {
	case types.ServerSideEncryptionAwsKms, types.ServerSideEncryptionAwsKmsDsse:
		p.Encryption = store.Encryption{Method: string(method), Key: aws.ToString(key)}
	case types.ServerSideEncryptionAes256:
		// Amazon encrypts every object at least this way. Asking for it could only override a stronger default.
		if !c.serverIs(amazonServer) {
			p.Encryption.Method = string(method)
		}
	}

	if p == (store.Protection{}) {
		return nil
	}
	return &p
}

// encryptionFor returns the encryption headers of a new object at loc.
func (c *client) encryptionFor(loc remote.Location) (method types.ServerSideEncryption, key *string) {
	if c.settings.hasEncryption && !store.IsInTableBucket(loc.Root) {
		return c.settings.sse, optional(c.settings.sseKey)
	}
	return types.ServerSideEncryption(loc.Encryption.Method), optional(loc.Encryption.Key)
}

// encryptionProbeName is the name of the empty object that shows a bucket's default encryption. It ends like a table's
// file, so that orphan removal takes a leftover.
const encryptionProbeName = "compactor-encryption-probe.avro"

// sendWithKey calls send with the encryption headers of a new object at loc.
//
// A catalog's signer may refuse to name a key, as Lakekeeper does for any but the warehouse's. If the inherited key is
// the bucket's default, the object gets that key without the headers, so send is then called without them.
func (c *client) sendWithKey(ctx context.Context, loc remote.Location, send func(method types.ServerSideEncryption, key *string) error) error {
	if c.settings.hasEncryption || loc.Encryption == (store.Encryption{}) {
		return send(c.encryptionFor(loc))
	}
	bucketDefault, isKnown := c.defaultEncryption.Load(loc.Bucket)
	if bucketDefault == loc.Encryption {
		return send("", nil)
	}

	refusal := send(c.encryptionFor(loc))
	if !store.IsUnsigned(refusal) {
		return refusal
	}
	if !isKnown {
		var err error
		if bucketDefault, err = c.probeEncryption(ctx, loc); err != nil {
			return err // The key was not the cause.
		}
		c.defaultEncryption.Store(loc.Bucket, bucketDefault)
	}
	if bucketDefault == loc.Encryption {
		return send("", nil)
	}
	// The refusal is not wrapped, because it would pass for a failure of the whole store.
	return fmt.Errorf("%w: it is not the bucket's default, and %s", store.ErrKeyDenied, refusal.Error())
}

// probeEncryption returns the encryption that an object next to loc gets by default. A signer signs no request for the
// bucket's settings.
func (c *client) probeEncryption(ctx context.Context, loc remote.Location) (store.Encryption, error) {
	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()

	dir, _ := path.Split(loc.Key)
	loc.Key = dir + encryptionProbeName
	out, err := c.api.PutObject(ctx, &s3.PutObjectInput{
		Bucket: &loc.Bucket, Key: &loc.Key, ACL: c.settings.acl, Tagging: optional(c.settings.tags), StorageClass: c.settings.storageClass,
	})
	if err != nil {
		return store.Encryption{}, err //nolint:wrapcheck // The SDK names the operation, and package remote translates the error.
	}
	_ = c.Delete(ctx, loc) // Otherwise the object is an orphan.
	return store.Encryption{Method: string(out.ServerSideEncryption), Key: aws.ToString(out.SSEKMSKeyId)}, nil
}

// Tags implements store.Versions.
func (b *Backend) Tags(ctx context.Context, path, versionID string) (url.Values, error) {
	loc, err := remote.ParseObject(path)
	if err != nil {
		return nil, err
	}
	out, err := b.client.api.GetObjectTagging(ctx, &s3.GetObjectTaggingInput{Bucket: &loc.Bucket, Key: &loc.Key, VersionId: optional(versionID)})
	if err != nil {
		return nil, remote.TranslateError(err)
	}

	tags := url.Values{}
	for _, tag := range out.TagSet {
		tags.Set(aws.ToString(tag.Key), aws.ToString(tag.Value))
	}
	return tags, nil
}

// maxTags is the number of tags that an object can have.
const maxTags = 10

// sendWithTags calls send with the tagging header of a new object: the configured tags and, for a copy, those of its
// source. Writing tags needs a permission of its own. Without it, send is called again with only the configured tags.
func (c *client) sendWithTags(ctx context.Context, send func(tagging *string) error) error {
	tags, err := store.ModelOf(ctx).Tags(ctx)
	if err != nil {
		return err
	}

	if len(tags) > 0 {
		configured, _ := url.ParseQuery(c.settings.tags) // encodeTags has produced it.
		maps.Copy(tags, configured)
		if len(tags) <= maxTags {
			if err := send(new(encodeTags(tags))); !isDenied(err) {
				return err
			}
		}
	}
	return send(optional(c.settings.tags))
}

func encodeTags(tags url.Values) string { return strings.ReplaceAll(tags.Encode(), "+", "%20") }

// isDenied reports whether the error of a request means that the credentials lack a permission.
func isDenied(err error) bool { return store.IsDenied(remote.TranslateError(err)) }
