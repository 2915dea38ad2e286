package rest

import (
	"encoding/json"
	"io"
	"net/http"

	"compactor/internal/catalog/httpapi"
)

// rewriteConfig removes snapshot-loading-mode from the overrides in a /v1/config response, where it
// would take precedence over the client's setting. It also records any uri override.
func (t *transport) rewriteConfig(resp *http.Response) {
	body, _ := io.ReadAll(resp.Body) // bufferResponse has put it in memory.

	var conf, overrides map[string]json.RawMessage
	if json.Unmarshal(body, &conf) == nil && json.Unmarshal(conf["overrides"], &overrides) == nil {
		var uri string
		if json.Unmarshal(overrides["uri"], &uri) == nil {
			t.overrideURI.Store(&uri)
		}
		if _, has := overrides[propSnapshotMode]; has {
			delete(overrides, propSnapshotMode)
			conf["overrides"], _ = json.Marshal(overrides) // Encoding decoded JSON cannot fail.
			body, _ = json.Marshal(conf)
		}
	}
	httpapi.ReplaceBody(resp, body)
}
