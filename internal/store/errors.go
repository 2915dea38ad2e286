package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/aws/smithy-go"
)

// DeleteError lists the paths that DeleteFiles could not delete. All other paths were deleted.
type DeleteError struct {
	Failed []DeleteFailure
}

// Error returns the number of failures and describes the first.
func (e *DeleteError) Error() string {
	first := e.Failed[0]
	if len(e.Failed) == 1 {
		return fmt.Sprintf("delete %s: %v", first.Path, first.Err)
	}
	return fmt.Sprintf("delete %d objects, including %s: %v", len(e.Failed), first.Path, first.Err)
}

// Unwrap returns the error of every failure.
func (e *DeleteError) Unwrap() []error {
	errs := make([]error, len(e.Failed))
	for i, f := range e.Failed {
		errs[i] = f.Err
	}
	return errs
}

// pathError wraps err with an operation and path, unless err is nil or already has that path.
func pathError(op, path string, err error) error {
	if err == nil {
		return nil
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok && pathErr.Path == path {
		return err
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}

// HintDenied is the hint for a request that was authenticated but not authorized.
const HintDenied = "check the permissions of the storage credentials"

const hintCredentials = "check the store's access key, secret key and token"

// storageError adds an io/fs sentinel error and a hint to an error. Both are optional.
type storageError struct {
	kind        error
	hint        string
	err         error
	unreachable bool // the object store did not respond; a retry may succeed
}

func (e *storageError) Hint() string      { return e.hint }
func (e *storageError) Unreachable() bool { return e.unreachable }

func (e *storageError) Error() string {
	msg := e.err.Error()
	if e.kind != nil {
		msg = e.kind.Error() + " (" + msg + ")"
	}
	if e.hint != "" {
		msg += "; " + e.hint
	}
	return msg
}

func (e *storageError) Unwrap() []error {
	if e.kind == nil {
		return []error{e.err}
	}
	return []error{e.kind, e.err}
}

// translateError maps an S3 client error to an io/fs error and adds a hint where possible. A missing
// bucket is not fs.ErrNotExist: it indicates a misconfiguration and implies nothing about any file.
func translateError(err error) error {
	if err == nil || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}

	if signErr, ok := errors.AsType[*SignError](err); ok {
		if signErr.Temporary() {
			return &storageError{err: err, unreachable: true}
		}
		return &storageError{kind: fs.ErrPermission, err: err, hint: "check the role's privileges on the table in the catalog"}
	}

	code := errorCode(err)
	switch code {
	case "NoSuchKey", "NotFound":
		return &storageError{kind: fs.ErrNotExist, err: err}
	case "NoSuchBucket", "ContainerNotFound":
		return &storageError{err: err, hint: "check the bucket's name and the endpoint"}
	case "AccessDenied", "Forbidden", "AllAccessDisabled":
		return &storageError{kind: fs.ErrPermission, err: err, hint: HintDenied}
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken", "AuthenticationFailed":
		return &storageError{kind: fs.ErrPermission, err: err, hint: hintCredentials}
	case "PermanentRedirect", "AuthorizationHeaderMalformed", "IllegalLocationConstraintException":
		return &storageError{err: err, hint: "check the store's region and endpoint"}
	}

	switch httpStatus(err) {
	case http.StatusNotFound:
		return &storageError{kind: fs.ErrNotExist, err: err}
	case http.StatusUnauthorized: // Google Cloud Storage returns this for an expired token.
		return &storageError{kind: fs.ErrPermission, err: err, hint: hintCredentials}
	case http.StatusForbidden:
		return &storageError{kind: fs.ErrPermission, err: err, hint: HintDenied}
	}

	var op *net.OpError
	var dns *net.DNSError
	if errors.As(err, &dns) || (errors.As(err, &op) && op.Op == "dial") {
		return &storageError{err: err, hint: "the store" + describeHost(err) + " cannot be reached: check the endpoint and the network", unreachable: true}
	}
	return err
}

// ErrListNotSigned means that the catalog signs requests remotely and rejected a list request.
// Requests for individual objects may still work.
var ErrListNotSigned = errors.New("the catalog does not sign list requests")

// HintListNotSigned is the remedy for ErrListNotSigned.
const HintListNotSigned = "remote signing does not cover listing in some catalogs, such as Lakekeeper 0.13.3: " +
	"set credentials in storage.s3, or have the catalog vend credentials"

// ErrListUnsupported means that the object store implements no list requests, like Amazon S3 Tables.
var ErrListUnsupported = errors.New("the object store does not support listing")

// CannotList reports whether the error of a listing shows that this job can never list the location.
// Requests for individual objects may still work.
func CannotList(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, ErrListNotSigned) || IsUnsigned(err) || errors.Is(err, ErrListUnsupported)
}

// translateListError is like translateError, for the error of a list request.
func translateListError(err error) error {
	rejected, ok := errors.AsType[*SignError](err)
	if ok && (rejected.Status == http.StatusBadRequest || rejected.Status == http.StatusForbidden) {
		return &storageError{kind: ErrListNotSigned, err: rejected, hint: HintListNotSigned}
	}
	if status := httpStatus(err); status == http.StatusMethodNotAllowed || status == http.StatusNotImplemented {
		return fmt.Errorf("%w (HTTP status %d)", ErrListUnsupported, status)
	}
	return translateError(err)
}

// IsStoreWideError reports whether err affects the whole object store rather than one object. That is the
// case if it is unreachable or failing, or if the endpoint, bucket, region or credentials are wrong.
func IsStoreWideError(err error) bool {
	storageErr, ok := errors.AsType[*storageError](err)
	cannotConnect := ok && storageErr.unreachable && storageErr.hint != ""
	return IsMisconfigured(err) || cannotConnect || httpStatus(err) >= http.StatusInternalServerError
}

// IsMisconfigured reports whether err is a store-wide error that a retry cannot fix: the bucket does not
// exist or is in another region, or the credentials are not accepted.
func IsMisconfigured(err error) bool {
	storageErr, ok := errors.AsType[*storageError](err)
	if !ok || storageErr.hint == "" || storageErr.unreachable {
		return false
	}
	concernsOneRequest := storageErr.hint == HintDenied || errors.Is(err, ErrListNotSigned)
	return !concernsOneRequest
}

// MayBeAbsent reports whether err may mean that an object does not exist. S3 denies access to a missing
// object if the caller may not list the bucket. Invalid credentials show nothing about the object.
func MayBeAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) && !IsStoreWideError(err)
}

// IsUnsigned reports whether the catalog declined to sign a request, as it may for a path that it does
// not consider part of the table.
func IsUnsigned(err error) bool {
	signErr, ok := errors.AsType[*SignError](err)
	return ok && !signErr.Temporary()
}

func errorCode(err error) string {
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		return api.ErrorCode()
	}
	return ""
}

func httpStatus(err error) int {
	if re, ok := errors.AsType[interface {
		error
		HTTPStatusCode() int
	}](err); ok {
		return re.HTTPStatusCode()
	}
	return 0
}

// redactQuery removes the query from the URL in err, because it may contain an Azure SAS token or a
// remote signature. It modifies the error in place, so that wrapping errors cannot leak it either.
func redactQuery(err error) error {
	if ue, ok := errors.AsType[*url.Error](err); ok {
		ue.URL, _, _ = strings.Cut(ue.URL, "?")
	}
	return err
}

func describeHost(err error) string {
	if ue, ok := errors.AsType[*url.Error](err); ok {
		if u, perr := url.Parse(ue.URL); perr == nil && u.Host != "" {
			return " at " + u.Host
		}
	}
	return ""
}
