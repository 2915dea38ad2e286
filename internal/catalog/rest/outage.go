package rest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	icerest "github.com/apache/iceberg-go/catalog/rest"

	"compactor/internal/catalog"
	"compactor/internal/catalog/httpapi"
	"compactor/internal/outcome"
)

// errThrottled is the class of a read that the catalog has throttled.
var errThrottled = fmt.Errorf("too many requests: %w", icerest.ErrServiceUnavailable)

// isUnavailableStatus reports whether a read may succeed later after a status. It accepts the statuses that Iceberg
// Java's ExponentialHttpRequestRetryStrategy retries, and the nonstandard ones of gateways, such as Cloudflare's 521.
func isUnavailableStatus(status int) bool {
	isServerError := status >= http.StatusInternalServerError && status != http.StatusNotImplemented
	return isServerError || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout
}

// checkAvailable returns a *catalog.UnavailableError if a read should be retried after resp, whose body is given.
// iceberg-go's errors do not reveal the status or Retry-After.
func checkAvailable(resp *http.Response, body []byte) error {
	if !isUnavailableStatus(resp.StatusCode) {
		return nil
	}
	message := errorMessage(resp, body)
	if resp.StatusCode == http.StatusInternalServerError && metadataFileInError.MatchString(message) {
		return nil // The server works, but the table's metadata file is lost or corrupt.
	}

	class := icerest.ErrServiceUnavailable
	switch resp.StatusCode {
	case http.StatusInternalServerError:
		class = icerest.ErrServerError
	case http.StatusTooManyRequests:
		class = errThrottled
	}
	return &catalog.UnavailableError{Err: outcome.Mark(class, errors.New(message)), RetryAfter: httpapi.RetryAfter(resp.Header)}
}

// errorMessage describes an error response, whose body is given.
func errorMessage(resp *http.Response, body []byte) string {
	var response struct {
		Message string
		Error   struct{ Type, Message string }
	}
	_ = json.Unmarshal(body, &response) // All fields are optional.

	status := fmt.Sprintf("HTTP status %d", resp.StatusCode)
	message := cmp.Or(response.Error.Message, response.Message)
	if response.Error.Type != "" {
		message = response.Error.Type + ": " + message
	}
	if message == "" || strings.HasPrefix(message, status) {
		return cmp.Or(message, status)
	}
	return status + ": " + message
}
