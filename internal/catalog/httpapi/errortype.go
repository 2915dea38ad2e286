package httpapi

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws/retry"
)

// ErrorTypes returns the names that an error response gives to its error, such as NoSuchTableException. body may be nil.
// Iceberg, AWS and Google each put the name in another place, and a gateway may add its own.
func ErrorTypes(header http.Header, body []byte) (types []string) {
	var response struct {
		Type    string
		AWSType string `json:"__type"`
		Error   struct {
			Type, Status string
			Errors       []struct{ Reason string }
		}
	}
	_ = json.Unmarshal(body, &response) // A body of another shape leaves the fields empty.

	names := []string{header.Get("X-Amzn-Errortype"), response.AWSType, response.Type, response.Error.Type, response.Error.Status}
	for _, detail := range response.Error.Errors {
		names = append(names, detail.Reason)
	}

	// AWS may send NAMESPACE#NAME:URL.
	for _, name := range names {
		name, _, _ = strings.Cut(name, ":")
		if name = name[strings.LastIndexByte(name, '#')+1:]; name != "" {
			types = append(types, name)
		}
	}
	return types
}

// isThrottled reports whether an error response asks the client to slow down, whatever its status. Glue throttles with
// status 400, and some of Google's APIs with 403.
func isThrottled(header http.Header, body []byte) bool {
	return slices.ContainsFunc(ErrorTypes(header, body), func(name string) bool {
		_, isAWS := retry.DefaultThrottleErrorCodes[name]
		return isAWS || slices.Contains([]string{"RESOURCE_EXHAUSTED", "rateLimitExceeded", "userRateLimitExceeded"}, name)
	})
}
