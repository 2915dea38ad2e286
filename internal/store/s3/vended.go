package s3

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"compactor/internal/store"
	"compactor/internal/store/remote"
)

// VendedCredentials holds temporary credentials issued by a catalog and renews them. Each request is signed with
// the latest credentials, so an open file, a listing or a multipart upload can outlive any one set.
// It is safe for concurrent use.
type VendedCredentials struct {
	renew func(context.Context) (map[string]string, error)
	now   func() time.Time

	renewMu sync.Mutex // serializes renewals

	mu         sync.Mutex
	props      map[string]string
	receivedAt time.Time
	stale      bool // the object store rejected the credentials
	isRenewed  bool // requests with earlier credentials may be in flight

	backends backendCache // that sign with these credentials
}

// NewVendedCredentials returns the credentials in a table's FileIO properties. The renew function fetches new
// properties from the catalog and must enforce its own timeout.
func NewVendedCredentials(props map[string]string, renew func(context.Context) (map[string]string, error)) *VendedCredentials {
	v := &VendedCredentials{renew: renew, now: time.Now}
	v.UpdateIfNewer(props)
	return v
}

// UpdateIfNewer adopts the credentials in props if they expire later than the current credentials.
func (v *VendedCredentials) UpdateIfNewer(props map[string]string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.props == nil || store.TokenExpiration(props).After(store.TokenExpiration(v.props)) {
		v.set(props)
	}
}

func (v *VendedCredentials) set(props map[string]string) {
	v.isRenewed = v.props != nil
	v.props = maps.Clone(props)
	v.receivedAt = v.now()
	v.stale = false
}

// expiresAt returns the known or assumed expiration, or the zero time for permanent credentials.
func (v *VendedCredentials) expiresAt() time.Time {
	if at := store.TokenExpiration(v.props); !at.IsZero() {
		return at
	}
	if v.props[store.PropSessionToken] != "" {
		return v.receivedAt.Add(store.AssumedLifetime)
	}
	return time.Time{}
}

// renewAt returns when the credentials should be renewed, or the zero time for never.
func (v *VendedCredentials) renewAt() time.Time {
	expiresAt := v.expiresAt()
	if expiresAt.IsZero() {
		return expiresAt
	}
	if v.stale {
		return v.receivedAt
	}
	return store.RenewalTime(v.receivedAt, expiresAt)
}

// Expires returns when the current credentials expire, or the zero time if that is unknown.
func (v *VendedCredentials) Expires() time.Time {
	v.mu.Lock()
	defer v.mu.Unlock()
	return store.TokenExpiration(v.props)
}

// Retrieve returns the current credentials, renewing them first if they are due. If the renewal
// fails, it keeps returning the old credentials until they expire.
func (v *VendedCredentials) Retrieve(ctx context.Context) (aws.Credentials, error) {
	v.renewMu.Lock()
	defer v.renewMu.Unlock()

	v.mu.Lock()
	due := v.renewAt()
	expiresAt := v.expiresAt()
	v.mu.Unlock()

	now := v.now()
	if !due.IsZero() && !now.Before(due) {
		props, err := v.renew(ctx)
		if err != nil && !now.Before(expiresAt) {
			return aws.Credentials{}, fmt.Errorf("renew vended credentials: %w", err)
		}
		v.mu.Lock()
		if err == nil {
			v.set(props)
		}
		v.mu.Unlock()
	}
	return v.current(now)
}

func (v *VendedCredentials) current(now time.Time) (aws.Credentials, error) {
	v.mu.Lock()
	defer v.mu.Unlock()

	c := aws.Credentials{
		AccessKeyID: v.props[store.PropAccessKeyID], SecretAccessKey: v.props[store.PropSecretKey],
		SessionToken: v.props[store.PropSessionToken], Source: "catalog",
	}
	if c.AccessKeyID == "" || c.SecretAccessKey == "" {
		return c, errors.New("the catalog no longer vends S3 credentials")
	}

	if due := v.renewAt(); !due.IsZero() {
		c.CanExpire = true
		c.Expires = due
		if !due.After(now) {
			c.Expires = now.Add(store.MinRenewInterval)
		}
	}
	return c, nil
}

// markRejected records that the object store rejected the credentials. It reports whether a retry
// may get other credentials.
func (v *VendedCredentials) markRejected() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.expiresAt().IsZero() {
		return false
	}
	if v.now().Sub(v.receivedAt) < store.MinRenewInterval {
		return v.isRenewed
	}
	v.stale = true
	return true
}

func (v *VendedCredentials) canExpire() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return !v.expiresAt().IsZero()
}

// renewingRetryer retries a request with new credentials if its credentials have expired.
type renewingRetryer struct {
	aws.RetryerV2
	vended *VendedCredentials
	cache  *aws.CredentialsCache
}

// IsErrorRetryable extends the SDK's retryable errors with those caused by expired credentials.
func (r renewingRetryer) IsErrorRetryable(err error) bool {
	switch remote.ErrorCode(err) {
	case "ExpiredToken", "ExpiredTokenException", "TokenRefreshRequired", "RequestExpired", "InvalidToken", "InvalidAccessKeyId", codeBadHead:
		if !r.vended.markRejected() {
			return false
		}
		r.cache.Invalidate()
		return true
	}
	return r.RetryerV2.IsErrorRetryable(err)
}
