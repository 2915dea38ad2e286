package testenv

import (
	"encoding/json"
	"net/http"
	"strconv"
)

// handleDrop drops the table at path. It purges the files unless the request declines that, or deletion is soft.
func (l *lakekeeper) handleDrop(r *http.Request, path string) (int, any, *apiError) {
	if l.opts.SoftDelete && !l.opts.ProtectTables {
		id := tableUUID(l.load(r, path))
		l.mu.Lock()
		l.softDeleted[id] = true
		l.mu.Unlock()
	}
	return l.drop(r, path, !l.opts.SoftDelete && r.URL.Query().Get("purgeRequested") != "false")
}

func (l *lakekeeper) drop(r *http.Request, path string, purges bool) (int, any, *apiError) {
	if l.opts.ProtectTables {
		return 0, nil, &apiError{http.StatusConflict, "ProtectedTabularDeletionWithoutForce", "the table is protected"}
	}
	request := r.Clone(r.Context())
	request.Method = http.MethodDelete
	return l.forward(request, path+"?purgeRequested="+strconv.FormatBool(purges), nil)
}

// handleRegister registers a metadata file. With overwrite, it first removes the entry of that name and keeps its files.
func (l *lakekeeper) handleRegister(r *http.Request, namespace []string, body []byte) (int, any, *apiError) {
	var request struct {
		Name      string `json:"name"`
		Location  string `json:"metadata-location"`
		Overwrite bool   `json:"overwrite,omitempty"`
	}
	if err := json.Unmarshal(body, &request); err != nil {
		return 0, nil, &apiError{http.StatusUnprocessableEntity, "", err.Error()}
	}
	request.Name = l.registerName(request.Name)
	path := namespacePath(namespace) + "/tables/" + request.Name

	if request.Overwrite && tableUUID(l.load(r, path)) != "" {
		if _, _, apiErr := l.drop(r, path, false); apiErr != nil {
			return 0, nil, apiErr
		}
	}
	request.Overwrite = false // The backend cannot overwrite.
	status, response, apiErr := l.forwardLoad(r, namespacePath(namespace)+"/register", encodeJSON(request))

	l.mu.Lock()
	isTaken := l.softDeleted[tableUUID(response)]
	l.mu.Unlock()
	if isTaken && status == http.StatusOK {
		_, _, _ = l.drop(r, path, false) // The next load shows a failure.
		return 0, nil, &apiError{http.StatusConflict, "AlreadyExistsException", "the table UUID belongs to a dropped table"}
	}
	return status, response, apiErr
}

// tableUUID returns the UUID in a load response, or "".
func tableUUID(response any) string {
	var metadata struct {
		UUID string `json:"table-uuid"`
	}
	decodeField(response, "metadata", &metadata)
	return metadata.UUID
}
