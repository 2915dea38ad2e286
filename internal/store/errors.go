package store

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"syscall"

	"compactor/internal/redact"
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

// PathError wraps err with an operation and path, unless err is nil or already has that path.
func PathError(op, path string, err error) error {
	if err == nil {
		return nil
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok && pathErr.Path == path {
		return err
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}

// DeniedAdvice is the advice for a request that was authenticated but not authorized.
const DeniedAdvice = "check the permissions of the storage credentials"

// Error adds an io/fs sentinel error and advice to an error. Both are optional.
type Error struct {
	Kind       error
	Advice     string
	Err        error
	NoResponse bool // the object store did not respond; a retry may succeed
	StoreWide  bool // requests for other objects fail in the same way
}

// Remedy returns the advice for the operator.
func (e *Error) Remedy() string { return e.Advice }

// Unreachable returns e.NoResponse.
func (e *Error) Unreachable() bool { return e.NoResponse }

func (e *Error) Error() string {
	msg := e.Err.Error()
	if e.Kind != nil {
		msg = e.Kind.Error() + " (" + msg + ")"
	}
	if e.Advice != "" {
		msg += "; " + e.Advice
	}
	return msg
}

func (e *Error) Unwrap() []error {
	if e.Kind == nil {
		return []error{e.Err}
	}
	return []error{e.Kind, e.Err}
}

// ErrObjectReplaced is returned when an object was replaced while it was being read.
var ErrObjectReplaced = &Error{Kind: fs.ErrInvalid, Err: errors.New("the object was replaced while it was read")}

// ErrNoAWSCredentials means that neither the configuration, the catalog nor the AWS default chain has credentials.
var ErrNoAWSCredentials = &Error{
	Err:       errors.New("no AWS credentials were found"),
	Advice:    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use an AWS profile or role",
	StoreWide: true,
}

// ErrArchived means that an object can be deleted, but neither read nor copied.
var ErrArchived = errors.New("the object is in an archive storage class, and must be retrieved before it can be read")

// ErrFull means that an object store has rejected a write for lack of space or quota. Use IsFull to test for it.
var ErrFull = errors.New("the object store is full")

// IsFull reports whether a write failed for lack of space or quota. Reads and deletes still work then.
func IsFull(err error) bool {
	return errors.Is(err, ErrFull) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// ErrRetained means that a retention rule or a hold forbids deleting or replacing an object for now. New objects can
// still be written.
var ErrRetained = errors.New("a retention rule protects the object")

// RetainedAdvice is the remedy for ErrRetained.
const RetainedAdvice = "set expire.older_than and orphans.older_than to more than the rule's period"

// ErrInUse means that a snapshot or a lease forbids deleting an Azure blob until an operator removes it.
var ErrInUse = errors.New("the blob has snapshots or a lease")

// SignError means that a catalog did not sign a request.
type SignError struct {
	Status int // HTTP status of the response; 0 if there was none
	Err    error
}

// Error describes the failure, with secrets redacted.
func (e *SignError) Error() string {
	return "the catalog did not sign the request: " + redact.String(e.Err.Error())
}

// Unwrap returns the cause.
func (e *SignError) Unwrap() error { return e.Err }

// Temporary reports whether a retry may succeed.
func (e *SignError) Temporary() bool {
	return e.Status == 0 || e.Status == http.StatusTooManyRequests || e.Status >= http.StatusInternalServerError
}

// ErrListNotSigned means that the catalog signs requests remotely and rejected a list request.
// Requests for individual objects may still work.
var ErrListNotSigned = errors.New("the catalog does not sign list requests")

// ListNotSignedAdvice is the remedy for ErrListNotSigned.
const ListNotSignedAdvice = "remote signing does not cover listing in some catalogs, such as older releases of Lakekeeper: " +
	"set credentials in storage.s3, or have the catalog vend credentials"

// ErrListUnsupported means that the object store implements no list requests, like Amazon S3 Tables.
var ErrListUnsupported = errors.New("the object store does not support listing")

// CannotList reports whether the error of a listing shows that this job can never list the location.
// Requests for individual objects may still work.
func CannotList(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, ErrListNotSigned) || IsUnsigned(err) || errors.Is(err, ErrListUnsupported)
}

// CannotConnect reports whether err is a failure to resolve a host or to connect to it.
func CannotConnect(err error) bool {
	_, isLookupError := errors.AsType[*net.DNSError](err)
	op, isNetworkError := errors.AsType[*net.OpError](err)
	return isLookupError || (isNetworkError && op.Op == "dial")
}

// IsCertificateError reports whether a server's certificate failed verification, which a retry cannot fix. It
// matches the message of crypto/tls, because the libraries that fetch tokens discard the error's type.
func IsCertificateError(err error) bool {
	return err != nil && HTTPStatus(err) == 0 && strings.Contains(err.Error(), "tls: failed to verify certificate")
}

// CertificateAdvice returns the advice for an error that satisfies IsCertificateError. It names the settings of both
// the catalog and the store, because a request to either may first need a token or a signature from another server.
func CertificateAdvice(err error) string {
	message := err.Error()
	if strings.Contains(message, "unknown authority") || strings.Contains(message, "is not trusted") { // The second is from macOS.
		return "to trust a private certificate authority, set SSL_CERT_FILE to its PEM file, or set catalog.ca_cert and storage.s3.ca_cert"
	}
	return "check that the server's certificate matches the host name in the address, and that it has not expired"
}

// IsStoreWideError reports whether err affects the whole object store rather than one object. That is the
// case if it is unreachable or failing, or if the endpoint, bucket, region or credentials are wrong.
func IsStoreWideError(err error) bool {
	storageErr, ok := errors.AsType[*Error](err)
	return (ok && storageErr.StoreWide) || HTTPStatus(err) >= http.StatusInternalServerError
}

// IsMisconfigured reports whether err is a store-wide error that a retry cannot fix: the bucket does not
// exist or is in another region, or the credentials or the server's certificate are not accepted.
func IsMisconfigured(err error) bool {
	storageErr, ok := errors.AsType[*Error](err)
	return ok && storageErr.StoreWide && !storageErr.NoResponse
}

// IsDenied reports whether the credentials are accepted, but do not permit the request.
func IsDenied(err error) bool { return errors.Is(err, fs.ErrPermission) && !IsStoreWideError(err) }

// MayBeAbsent reports whether err may mean that an object does not exist. S3 denies access to a missing
// object if the caller may not list the bucket. Invalid credentials show nothing about the object.
func MayBeAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || IsDenied(err)
}

// IsUnsigned reports whether the catalog declined to sign a request, as it may for a path that it does
// not consider part of the table.
func IsUnsigned(err error) bool {
	signErr, ok := errors.AsType[*SignError](err)
	return ok && !signErr.Temporary()
}

// HTTPStatus returns the status of the response that caused err, or 0.
func HTTPStatus(err error) int {
	if re, ok := errors.AsType[interface {
		error
		HTTPStatusCode() int
	}](err); ok {
		return re.HTTPStatusCode()
	}
	return 0
}
