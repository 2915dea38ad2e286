package rest

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	icerest "github.com/apache/iceberg-go/catalog/rest"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/httpapi"
	"compactor/internal/outcome"
)

// checkBadRequest returns an error that catalog.IsLastingError accepts if the response to a read has status 400, and
// reports a denied, corrupt or unsupported table. Servers also use that status for their own bugs, so it proves nothing
// by itself. body is the response's body.
func checkBadRequest(resp *http.Response, body []byte) error {
	if resp.StatusCode != http.StatusBadRequest {
		return nil
	}
	types := httpapi.ErrorTypes(resp.Header, body)
	message := errorMessage(resp, body)
	isFromJava := slices.Contains(types, "IllegalArgumentException") // Iceberg Java's parser throws it.

	var class error
	switch {
	case slices.Contains(types, "AccessDeniedException"): // AWS
		class = icerest.ErrForbidden
	case strings.Contains(message, "is not an Iceberg compatible table"): // Databricks lists its Delta Lake tables too.
		class = catalog.ErrNotIceberg
	case isFromJava && strings.Contains(message, "Cannot read unsupported version"):
		class = catalog.ErrNewerFormatVersion
	case isFromJava && strings.Contains(message, "Cannot parse "):
		class = table.ErrInvalidMetadata
	default:
		return nil
	}
	return outcome.Mark(class, errors.New(message))
}
