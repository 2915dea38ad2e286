package store

import (
	"context"
	"net/http"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/smithy-go/middleware"
)

// quickRetries is how many retries of a throttled request skip the SDK's long backoff. The lowered
// limit on requests in flight has already reduced the load.
const quickRetries = 2

// throttledAttempts take about a minute, because most backoffs average half of maxBackoff.
const throttledAttempts = 20

// newRetryer returns the SDK's standard retryer without its shared quota, which would fail unrelated
// requests while one prefix is throttled.
func newRetryer(maxAttempts int, retryThrottled bool) aws.Retryer {
	standard := retry.NewStandard(func(o *retry.StandardOptions) {
		o.MaxAttempts = maxAttempts
		if retryThrottled && maxAttempts > 1 {
			o.MaxAttempts = max(maxAttempts, throttledAttempts)
		}
		o.Retryables = append(o.Retryables, retry.RetryableHTTPStatusCode{Codes: map[int]struct{}{http.StatusTooManyRequests: {}}})
		o.MaxBackoff = maxBackoff
		o.RateLimiter = ratelimit.None
	})
	return throttleRetryer{RetryerV2: standard, maxAttempts: maxAttempts}
}

// throttleRetryer reserves the attempts beyond maxAttempts for throttled requests.
type throttleRetryer struct {
	aws.RetryerV2
	maxAttempts int
}

// RetryDelay returns the backoff after a failed attempt, or an error if it was the last attempt.
func (r throttleRetryer) RetryDelay(attempt int, err error) (time.Duration, error) {
	// The status decides, because the response to a HEAD request has no error code.
	if attempt >= r.maxAttempts && !isThrottled(httpStatus(err)) {
		return 0, &retry.MaxAttemptsError{Attempt: attempt, Err: err}
	}

	// Without the cause of the failure, the SDK waits milliseconds instead of seconds.
	if attempt <= quickRetries {
		err = nil
	}
	return r.RetryerV2.RetryDelay(attempt, err) //nolint:wrapcheck // A wrapper passes errors through.
}

// retryHistory counts the attempts of one request. It travels in the context, from above the retry
// loops down to the HTTP client. Attempts are sequential, so it needs no lock.
type retryHistory struct {
	attempts, throttled, stalled int
}

type retryHistoryKey struct{}

// withRetryHistory starts a history, unless an outer retry loop has already done so.
func withRetryHistory(ctx context.Context) context.Context {
	return context.WithValue(ctx, retryHistoryKey{}, retryHistoryFrom(ctx))
}

func retryHistoryFrom(ctx context.Context) *retryHistory {
	if h, ok := ctx.Value(retryHistoryKey{}).(*retryHistory); ok {
		return h
	}
	return &retryHistory{}
}

// slots returns the number of slots for the next attempt. It doubles with every throttled attempt, so
// a retry meets fewer concurrent requests and does not keep failing while others succeed.
func (h *retryHistory) slots(req *http.Request) int {
	const maxDoublings = 6
	if isCopyRequest(req) {
		return 1 // requestCopy applies the same rule among copies.
	}
	return 1 << min(h.throttled, maxDoublings)
}

// addRetryHistory gives every S3 operation a retryHistory.
func addRetryHistory(stack *middleware.Stack) error {
	start := middleware.InitializeMiddlewareFunc("RetryHistory",
		func(ctx context.Context, in middleware.InitializeInput, next middleware.InitializeHandler) (middleware.InitializeOutput, middleware.Metadata, error) {
			return next.HandleInitialize(withRetryHistory(ctx), in)
		})
	return stack.Initialize.Add(start, middleware.Before) //nolint:wrapcheck // The SDK names the operation.
}

// retryHistoryPolicy gives every Azure operation a retryHistory.
type retryHistoryPolicy struct{}

// Do implements policy.Policy.
func (retryHistoryPolicy) Do(req *policy.Request) (*http.Response, error) {
	return req.WithContext(withRetryHistory(req.Raw().Context())).Next() //nolint:wrapcheck // A policy passes errors through.
}

// shutdownError is the error of a request that outlasts Options.Lifetime.
type shutdownError struct{}

func (shutdownError) Error() string { return "the time allowed for shutdown has run out" }

// CanceledError keeps the AWS SDK from retrying.
func (shutdownError) CanceledError() bool { return true }

// NonRetriable keeps the Azure SDK from retrying.
func (shutdownError) NonRetriable() {}
