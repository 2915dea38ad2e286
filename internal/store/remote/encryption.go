package remote

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"

	"compactor/internal/store"
)

// Inherit returns loc with the encryption that the model of ctx selects for a new object there.
func (b *Backend) Inherit(ctx context.Context, loc Location) (_ Location, err error) {
	if b.inheritsEncryption(loc) {
		loc.Encryption, err = store.ModelOf(ctx).Encryption(ctx)
	}
	return loc, err
}

// inheritsEncryption reports whether the source of a new object at loc chooses its encryption, as opposed to the
// settings or the object store.
func (b *Backend) inheritsEncryption(loc Location) bool {
	return !b.HasEncryptionSetting && !store.IsInTableBucket(loc.Root)
}

// Advice for a denied write. Only S3 has settings for the headers of new objects.
const (
	headerAdvice = store.DeniedAdvice + "; if a bucket policy requires a header, set s3.sse.type and s3.sse.key, " +
		"s3.acl, s3.write.storage-class or s3.write.tags.* in catalog.properties"
	tableBucketAdvice = "allow s3tables:PutTableData on the table, and the use of its KMS key if it has one"
	keyAdvice         = "permit the storage credentials to write with that key"
	keySettingAdvice  = ", or choose another key with s3.sse.type=kms and s3.sse.key in catalog.properties"
)

// TranslateWriteError is like TranslateError, for the error of a request that writes the object at loc. If a write with
// an inherited key is denied, the error wraps store.ErrKeyDenied. A response need not say whether the key was the cause.
func TranslateWriteError(err error, loc Location) error {
	translated := TranslateError(err)
	isDenied := store.IsDenied(translated)
	isS3 := strings.HasPrefix(store.SchemeOf(loc.Root), "s3")

	switch key := loc.Encryption.Key; {
	case key != "" && (isDenied || errors.Is(translated, store.ErrKeyDenied)):
		advice := keyAdvice
		if isS3 {
			advice += keySettingAdvice
		}
		return &store.Error{Kind: store.ErrKeyDenied, Err: fmt.Errorf("inherited key %q: %w: %w", key, fs.ErrPermission, err), Advice: advice}
	case isDenied && store.IsInTableBucket(loc.Root):
		return &store.Error{Kind: fs.ErrPermission, Err: err, Advice: tableBucketAdvice}
	case isDenied && isS3:
		return &store.Error{Kind: fs.ErrPermission, Err: err, Advice: headerAdvice}
	}
	return translated
}

// isKeyError reports whether a key management service has rejected a key for a reason that a retry does not fix. Amazon
// S3 passes on codes such as KMS.DisabledException, and MinIO has codes such as kms:KeyNotFound.
func isKeyError(code string, status int) bool {
	code = strings.ToLower(code)
	isFromKMS := strings.HasPrefix(code, "kms.") || strings.HasPrefix(code, "kms:")
	isTransient := status >= http.StatusInternalServerError || status == http.StatusTooManyRequests || strings.Contains(code, "throttl")
	return isFromKMS && !isTransient
}
