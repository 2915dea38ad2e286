package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
)

const (
	// renewBefore is how long before their expiration vended credentials are renewed. The margin is
	// capped at a third of their lifetime.
	renewBefore = 5 * time.Minute
	// assumedLifetime applies to a session token that has no expiration time.
	assumedLifetime = time.Hour
	// minRenewInterval is the delay before a failed renewal is retried while the old credentials are
	// still valid. It also limits how often a rejected request can trigger a renewal.
	minRenewInterval = 5 * time.Second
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
	s3Backends map[S3Options]*s3Backend
}

// NewVendedCredentials returns the credentials in a table's FileIO properties. The renew function fetches new
// properties from the catalog and must enforce its own timeout.
func NewVendedCredentials(props map[string]string, renew func(context.Context) (map[string]string, error)) *VendedCredentials {
	v := &VendedCredentials{renew: renew, now: time.Now, s3Backends: map[S3Options]*s3Backend{}}
	v.UpdateIfNewer(props)
	return v
}

// UpdateIfNewer adopts the credentials in props if they expire later than the current credentials.
func (v *VendedCredentials) UpdateIfNewer(props map[string]string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.props == nil || tokenExpiration(props).After(tokenExpiration(v.props)) {
		v.set(props)
	}
}

func (v *VendedCredentials) set(props map[string]string) {
	v.props, v.receivedAt, v.stale = maps.Clone(props), v.now(), false
}

// expiresAt returns the known or assumed expiration, or the zero time for permanent credentials.
func (v *VendedCredentials) expiresAt() time.Time {
	if at := tokenExpiration(v.props); !at.IsZero() {
		return at
	}
	if v.props[propSessionToken] != "" {
		return v.receivedAt.Add(assumedLifetime)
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
	return renewalTime(v.receivedAt, expiresAt)
}

// renewalTime returns when to renew credentials with the given validity period.
func renewalTime(receivedAt, expiresAt time.Time) time.Time {
	return expiresAt.Add(-min(renewBefore, max(0, expiresAt.Sub(receivedAt))/3))
}

// TokensNeedRenewal reports whether props contains Azure or Google tokens that are about to expire.
// An open FS does not renew these tokens, so the caller should reload the table. A token without an
// expiration time is assumed to be valid for one hour from receivedAt.
func TokensNeedRenewal(props map[string]string, receivedAt time.Time) bool {
	var expiresAt time.Time
	hasTokens := false
	for key, value := range props {
		if key == propGoogleExpiresAt || key == propExpirationTime || strings.HasPrefix(key, propAzureExpiresAt) {
			if at := parseUnixMilli(value); expiresAt.IsZero() || !at.IsZero() && at.Before(expiresAt) {
				expiresAt = at
			}
		}
		hasTokens = hasTokens || key == propGoogleToken || strings.HasPrefix(key, propAzureToken)
	}

	if expiresAt.IsZero() {
		expiresAt = receivedAt.Add(assumedLifetime)
	}
	return hasTokens && time.Since(receivedAt) >= minRenewInterval && time.Now().After(renewalTime(receivedAt, expiresAt))
}

// Expires returns when the current credentials expire, or the zero time if that is unknown.
func (v *VendedCredentials) Expires() time.Time {
	v.mu.Lock()
	defer v.mu.Unlock()
	return tokenExpiration(v.props)
}

// Retrieve returns the current credentials, renewing them first if they are due. If the renewal
// fails, it keeps returning the old credentials until they expire.
func (v *VendedCredentials) Retrieve(ctx context.Context) (aws.Credentials, error) {
	v.renewMu.Lock()
	defer v.renewMu.Unlock()

	v.mu.Lock()
	due, expiresAt := v.renewAt(), v.expiresAt()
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
		AccessKeyID: v.props[propAccessKeyID], SecretAccessKey: v.props[propSecretKey],
		SessionToken: v.props[propSessionToken], Source: "catalog",
	}
	if c.AccessKeyID == "" || c.SecretAccessKey == "" {
		return c, errors.New("the catalog no longer vends S3 credentials")
	}

	if due := v.renewAt(); !due.IsZero() {
		c.CanExpire, c.Expires = true, due
		if !due.After(now) {
			c.Expires = now.Add(minRenewInterval)
		}
	}
	return c, nil
}

// markRejected records that the object store rejected the credentials. It reports whether renewing
// them may help.
func (v *VendedCredentials) markRejected() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.expiresAt().IsZero() || v.now().Sub(v.receivedAt) < minRenewInterval {
		return false
	}
	v.stale = true
	return true
}

// backend returns the S3 client that signs with v. It returns nil if vended credentials are not in
// use or never expire.
func (v *VendedCredentials) backend(ctx context.Context, s *Store, props map[string]string) (*s3Backend, error) {
	if s.opts.S3.AccessKeyID != "" || props[propAccessKeyID] == "" || signerEndpoint(props) != "" {
		return nil, nil //nolint:nilnil // The caller falls back to the regular client.
	}

	o, err := s.opts.S3.withProperties(props)
	if err != nil {
		return nil, err
	}
	o.AccessKeyID, o.SecretAccessKey, o.SessionToken = "", "", ""

	v.mu.Lock()
	defer v.mu.Unlock()
	if v.expiresAt().IsZero() {
		return nil, nil //nolint:nilnil // The caller falls back to the regular client.
	}
	if b, ok := v.s3Backends[o]; ok {
		return b, nil
	}

	b, err := newS3Backend(ctx, o, s, v)
	if err != nil {
		return nil, err
	}
	v.s3Backends[o] = b
	return b, nil
}

// renewingRetryer retries a request with new credentials if its credentials have expired.
type renewingRetryer struct {
	aws.RetryerV2
	vended *VendedCredentials
	cache  *aws.CredentialsCache
}

// IsErrorRetryable extends the SDK's retryable errors with those caused by expired credentials.
func (r renewingRetryer) IsErrorRetryable(err error) bool {
	switch errorCode(err) {
	case "ExpiredToken", "ExpiredTokenException", "TokenRefreshRequired", "RequestExpired", "InvalidToken", "InvalidAccessKeyId":
		if !r.vended.markRejected() {
			return false
		}
		r.cache.Invalidate()
		return true
	}
	return r.RetryerV2.IsErrorRetryable(err)
}
