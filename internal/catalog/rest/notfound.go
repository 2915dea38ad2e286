package rest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/httpapi"
	"compactor/internal/outcome"
)

// checkNotFound returns a buffered response unchanged, unless it has status 404 without being the catalog's report of a
// missing table or namespace. iceberg-go takes every 404 for that report, and a table that passes for dropped no longer
// protects the files that it shares.
func checkNotFound(resp *http.Response) (*http.Response, error) {
	if resp.StatusCode != http.StatusNotFound {
		return resp, nil
	}
	body, _ := io.ReadAll(resp.Body) // bufferResponse has put it in memory.
	httpapi.ReplaceBody(resp, body)

	// The specification requires error.type. iceberg-go also accepts it at the top level, and Google's APIs send
	// error.status (https://google.aip.dev/193).
	var response struct {
		Type, Message string
		Error         struct{ Type, Status, Message string }
	}
	_ = json.Unmarshal(body, &response) // A body of another shape leaves the fields empty.
	kind := cmp.Or(response.Error.Type, response.Error.Status, response.Type)
	message := cmp.Or(response.Error.Message, response.Message)

	switch {
	case kind == "" || (kind == response.Type && message == ""):
		return nil, fmt.Errorf("the response is not an Iceberg error, so a proxy or gateway may have sent it: %s", cmp.Or(message, "HTTP status 404"))
	case kind == "NoSuchIcebergTableException": // Glue lists the tables of all formats.
		return nil, catalog.ErrNotIceberg
	case kind == "NotFoundException" && metadataFileInError.MatchString(message): // The entry exists, but its file is lost.
		return nil, outcome.Mark(table.ErrInvalidMetadata, fmt.Errorf("%s: %s", kind, message))
	}
	return resp, nil
}
