package rest

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"compactor/internal/catalog/httpapi"
)

// rewriteConfig removes snapshot-loading-mode from the overrides in a /v1/config response, where it
// would take precedence over the client's setting. It also records any uri override.
func (t *transport) rewriteConfig(resp *http.Response) error {
	body, err := io.ReadAll(resp.Body)
	if cerr := resp.Body.Close(); err == nil {
		err = cerr
	}
	if err != nil {
		return fmt.Errorf("read catalog configuration: %w", err)
	}

	var conf, overrides map[string]json.RawMessage
	if json.Unmarshal(body, &conf) == nil && json.Unmarshal(conf["overrides"], &overrides) == nil {
		var uri string
		if json.Unmarshal(overrides["uri"], &uri) == nil {
			t.overrideURI.Store(&uri)
		}
		if _, has := overrides[propSnapshotMode]; has {
			delete(overrides, propSnapshotMode)
			if conf["overrides"], err = json.Marshal(overrides); err == nil {
				body, err = json.Marshal(conf)
			}
			if err != nil {
				return fmt.Errorf("rewrite catalog configuration: %w", err)
			}
		}
	}
	httpapi.ReplaceBody(resp, body)
	return nil
}
