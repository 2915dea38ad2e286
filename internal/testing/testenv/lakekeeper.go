package testenv

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// LakekeeperOptions configure a Lakekeeper warehouse. The zero value vends credentials.
type LakekeeperOptions struct {
	// SoftDelete keeps dropped tables and tells clients not to delete files.
	SoftDelete bool
	// RemoteSigning makes the catalog sign requests instead of vending credentials, as it does for an
	// object store without STS.
	RemoteSigning bool
	// IsOld adds two faults of release 0.13.3: it signs no list requests, and it loses statistics that replace others.
	IsOld bool
	// ProtectTables protects every table, so that it can be neither dropped nor overwritten.
	ProtectTables bool
	// CredentialTTL is the advertised lifetime of vended credentials. The default is one hour.
	CredentialTTL time.Duration
	// BaseURI is the catalog's advertised URI. By default it is derived from the request.
	BaseURI string
	// Backend stores the tables. The default is the shared lake.
	Backend *Lake
}

const (
	// LakekeeperPrefix is the warehouse ID, which follows "/v1/" in request paths.
	LakekeeperPrefix    = "00000000-0000-4000-8000-000000000001"
	lakekeeperWarehouse = "lake"
	lakekeeperPageSize  = 100  // advertised to clients
	lakekeeperPageLimit = 1000 // used if a request has no page size
	delegationHeader    = "X-Iceberg-Access-Delegation"
)

// NewLakekeeper starts a test double of Lakekeeper 0.15.3 in front of the reference catalog, which
// applies the commits. The double reproduces the ways in which Lakekeeper differs from other
// catalogs, such as strict request validation and case-insensitive names. Unlike Lakekeeper, it
// also issues OAuth2 tokens.
func NewLakekeeper(tb testing.TB, o LakekeeperOptions) *Lake {
	tb.Helper()
	o.CredentialTTL = cmp.Or(o.CredentialTTL, time.Hour)

	if o.Backend == nil {
		o.Backend = SharedLake(tb)
	}

	k := &lakekeeper{opts: o, lake: o.Backend, locations: map[string]string{}, spellings: map[string]string{}, softDeleted: map[string]bool{}}
	server := httptest.NewServer(k)
	tb.Cleanup(server.Close)

	lake := *k.lake
	lake.CatalogURI, lake.Warehouse = server.URL, lakekeeperWarehouse
	return &lake
}

type lakekeeper struct {
	opts LakekeeperOptions
	lake *Lake // the backend

	mu          sync.Mutex
	locations   map[string]string // table UUID to location, for signing
	spellings   map[string]string // lowercase name to its spelling at creation
	softDeleted map[string]bool   // by table UUID
}

// apiError is an error response. It is sent as plain text if the request could not be parsed, and
// in the format of the REST specification otherwise.
type apiError struct {
	status  int
	kind    string // empty for a plain-text response
	message string
}

// document is a JSON object whose fields are decoded on demand.
type document map[string]json.RawMessage

// ServeHTTP handles a catalog request. It splits the path before unescaping it, because names may
// contain slashes.
func (l *lakekeeper) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rest, _ := strings.CutPrefix(r.URL.EscapedPath(), "/v1/")
	parts := strings.Split(rest, "/")
	for i, p := range parts {
		parts[i], _ = url.PathUnescape(p) // net/http has already rejected invalid escapes.
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}

	status, response := http.StatusOK, any(nil)
	apiErr := validateBody(r, parts, body)
	if apiErr == nil {
		status, response, apiErr = l.route(r, parts, body)
	}

	w.Header().Set("Cache-Control", "private")
	switch {
	case apiErr != nil && apiErr.kind == "":
		http.Error(w, apiErr.message, apiErr.status)
		return
	case apiErr != nil:
		status = apiErr.status
		response = map[string]any{"error": map[string]any{"message": apiErr.message, "type": apiErr.kind, "code": status, "stack": []string{}}}
	}

	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	if response != nil && r.Method != http.MethodHead {
		_ = json.NewEncoder(w).Encode(response) // The client may have disconnected.
	}
}

// validateBody rejects the requests that Lakekeeper's JSON parser rejects, with the same messages.
// It runs before any other check.
func validateBody(r *http.Request, parts []string, body []byte) *apiError {
	if r.Method != http.MethodPost || parts[0] == "oauth" {
		return nil
	}
	if !strings.HasPrefix(r.Header.Get("Content-Type"), "application/json") {
		return &apiError{http.StatusUnsupportedMediaType, "", "Expected request with `Content-Type: application/json`"}
	}

	var doc document
	if err := json.Unmarshal(body, &doc); err != nil {
		return &apiError{http.StatusBadRequest, "", "Failed to parse the request body as JSON: " + err.Error()}
	}

	for _, list := range requiredArrays(parts) {
		message := fmt.Sprintf("Failed to deserialize the JSON body into the target type: missing field `%s` at line 1 column %d", list, len(body))
		if value, ok := doc[list]; ok {
			if bytes.HasPrefix(value, []byte("[")) {
				continue
			}
			message = fmt.Sprintf("Failed to deserialize the JSON body into the target type: %s: invalid type: %s, expected a sequence at line 1 column %d",
				list, value, bytes.Index(body, value)+len(value))
		}
		return &apiError{http.StatusUnprocessableEntity, "", message}
	}
	return nil
}

// requiredArrays returns the request fields that must be JSON arrays for the given path.
func requiredArrays(parts []string) []string {
	switch {
	case len(parts) == 2:
		return []string{"namespace"}
	case len(parts) == 5 && parts[3] == "tables":
		return []string{"requirements", "updates"}
	}
	return nil
}

func (l *lakekeeper) route(r *http.Request, parts []string, body []byte) (int, any, *apiError) {
	switch {
	case parts[0] == "config":
		return l.handleConfig(r)
	case parts[0] == "oauth":
		return l.forward(r, "/v1/oauth/tokens", body)
	case parts[0] == "signer":
		return l.handleSign(r.Context(), parts, body)
	case parts[0] != LakekeeperPrefix:
		return 0, nil, &apiError{http.StatusNotFound, "WarehouseNotFound", "no warehouse " + parts[0]}
	case len(parts) == 2:
		return l.handleNamespaces(r, body)
	case len(parts) == 3 && parts[1] == "namespaces":
		return l.handleNamespace(r, splitNamespace(parts[2]))
	case len(parts) == 3 && parts[2] == "rename":
		return l.handleRename(r, body)
	case len(parts) == 4 && parts[3] == "register":
		return l.handleRegister(r, splitNamespace(parts[2]), body)
	case len(parts) == 4:
		return l.handleTables(r, splitNamespace(parts[2]), body)
	case len(parts) >= 5:
		return l.handleTable(r, splitNamespace(parts[2]), parts[4:], body)
	}
	return 0, nil, &apiError{http.StatusNotFound, "", ""}
}

func (l *lakekeeper) baseURI(r *http.Request) string {
	if l.opts.BaseURI != "" {
		return l.opts.BaseURI
	}
	scheme := "http"
	if forwarded := r.Header.Get("X-Forwarded-Proto"); forwarded != "" {
		scheme = forwarded
	}
	return scheme + "://" + r.Host
}

func (l *lakekeeper) handleConfig(r *http.Request) (int, any, *apiError) {
	if warehouse := r.URL.Query().Get("warehouse"); !strings.EqualFold(warehouse, lakekeeperWarehouse) {
		return 0, nil, &apiError{http.StatusNotFound, "NoSuchWarehouseException", "Warehouse " + warehouse + " not found"}
	}

	defaults := map[string]string{"prefix": LakekeeperPrefix, "rest-page-size": strconv.Itoa(lakekeeperPageSize)}
	if l.opts.SoftDelete {
		defaults["s3.delete-enabled"] = "false"
	}

	endpoints := []string{"POST /v1/{prefix}/tables/rename"}
	for path, methods := range map[string]string{
		"": "GET POST", "/{namespace}": "GET HEAD DELETE", "/{namespace}/tables": "GET POST", "/{namespace}/register": "POST",
		"/{namespace}/tables/{table}": "GET HEAD POST DELETE", "/{namespace}/tables/{table}/credentials": "GET",
	} {
		for method := range strings.FieldsSeq(methods) {
			endpoints = append(endpoints, method+" /v1/{prefix}/namespaces"+path)
		}
	}

	return http.StatusOK, map[string]any{
		"defaults": defaults, "overrides": map[string]string{"uri": l.baseURI(r)}, "endpoints": endpoints,
	}, nil
}

// forward sends a request to the backend catalog and returns its status and JSON document.
func (l *lakekeeper) forward(r *http.Request, path string, body []byte) (int, any, *apiError) {
	request, err := http.NewRequestWithContext(r.Context(), r.Method, l.lake.CatalogURI+path, bytes.NewReader(body))
	if err != nil {
		return 0, nil, &apiError{http.StatusInternalServerError, "InternalServerError", err.Error()}
	}
	request.Header.Set("Content-Type", r.Header.Get("Content-Type"))

	response, err := (&http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)
	if err != nil {
		return 0, nil, &apiError{http.StatusBadGateway, "", err.Error()}
	}
	defer func() { _ = response.Body.Close() }()
	data, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, nil, &apiError{http.StatusBadGateway, "", err.Error()}
	}

	if len(data) == 0 {
		return response.StatusCode, nil, nil
	}
	var doc document
	if err := json.Unmarshal(data, &doc); err != nil {
		return 0, nil, &apiError{http.StatusBadGateway, "", string(data)}
	}
	return response.StatusCode, doc, nil
}

// splitNamespace splits a namespace path segment into its levels.
func splitNamespace(namespace string) []string { return strings.Split(namespace, "\x1f") }

// encodeName lowercases and hex-encodes a name for the backend catalog, which rejects paths that
// contain an escaped slash or percent sign.
func encodeName(name string) string { return hex.EncodeToString([]byte(strings.ToLower(name))) }

// registerName records the original spelling of name and returns its encoded form.
func (l *lakekeeper) registerName(name string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.spellings[strings.ToLower(name)] = name
	return encodeName(name)
}

func (l *lakekeeper) decodeName(name string) string {
	lower, _ := hex.DecodeString(name) // The name came from encodeName.
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(l.spellings[string(lower)], string(lower))
}

func mapStrings(names []string, transform func(string) string) []string {
	out := slices.Clone(names)
	for i, name := range names {
		out[i] = transform(name)
	}
	return out
}

// namespacePath returns the backend catalog's path for a namespace.
func namespacePath(namespace []string) string {
	return "/v1/namespaces/" + strings.Join(mapStrings(namespace, encodeName), "%2E") // the separator that the backend advertises
}

func (l *lakekeeper) handleNamespaces(r *http.Request, body []byte) (int, any, *apiError) {
	if r.Method == http.MethodPost {
		var request struct {
			Namespace  []string          `json:"namespace"`
			Properties map[string]string `json:"properties"`
		}
		if err := json.Unmarshal(body, &request); err != nil {
			return 0, nil, &apiError{http.StatusUnprocessableEntity, "", err.Error()}
		}

		name := request.Namespace
		request.Namespace = mapStrings(name, l.registerName)
		status, response, apiErr := l.forward(r, "/v1/namespaces", encodeJSON(request))
		return status, restoreName(response, "namespace", name), apiErr
	}

	path := "/v1/namespaces"
	if parent := r.URL.Query().Get("parent"); parent != "" {
		path += "?parent=" + strings.Join(mapStrings(splitNamespace(parent), encodeName), ".")
	}
	status, response, apiErr := l.forward(r, path, nil)
	var all [][]string
	if !decodeField(response, "namespaces", &all) {
		return status, response, apiErr
	}

	for i := range all {
		all[i] = mapStrings(all[i], l.decodeName)
	}
	return paginate(r, "namespaces", all)
}

func (l *lakekeeper) handleNamespace(r *http.Request, name []string) (int, any, *apiError) {
	status, response, apiErr := l.forward(r, namespacePath(name), nil)
	return status, restoreName(response, "namespace", name), apiErr
}

type identifier struct {
	Namespace []string `json:"namespace"`
	Name      string   `json:"name"`
}

func (i identifier) mapNames(transform func(string) string) identifier {
	return identifier{mapStrings(i.Namespace, transform), transform(i.Name)}
}

func (l *lakekeeper) handleTables(r *http.Request, namespace []string, body []byte) (int, any, *apiError) {
	path := namespacePath(namespace) + "/tables"
	if r.Method == http.MethodPost {
		var request document
		var name string
		if json.Unmarshal(body, &request) != nil || !decodeField(request, "name", &name) {
			return 0, nil, &apiError{http.StatusUnprocessableEntity, "", "Failed to deserialize the JSON body into the target type: missing field `name`"}
		}
		request["name"] = encodeJSON(l.registerName(name))
		return l.forwardLoad(r, path, encodeJSON(request))
	}

	status, response, apiErr := l.forward(r, path, nil)
	var all []identifier
	if !decodeField(response, "identifiers", &all) {
		return status, response, apiErr
	}

	for i := range all {
		all[i] = all[i].mapNames(l.decodeName)
	}
	return paginate(r, "identifiers", all)
}

// handleTable handles requests for a single table. rest[0] is the table name.
func (l *lakekeeper) handleTable(r *http.Request, namespace, rest []string, body []byte) (int, any, *apiError) {
	path := namespacePath(namespace) + "/tables/" + encodeName(rest[0])
	switch {
	case len(rest) == 2 && rest[1] == "credentials":
		r.Header.Del(delegationHeader) // This endpoint ignores client-managed.
		status, response, apiErr := l.forwardLoad(r, path, nil)
		if doc, ok := response.(document); ok && doc["storage-credentials"] != nil {
			response = document{"storage-credentials": doc["storage-credentials"]}
		}
		return status, response, apiErr
	case r.Method == http.MethodGet:
		return l.forwardLoad(r, path+"?"+r.URL.RawQuery, nil)
	case r.Method == http.MethodDelete:
		return l.handleDrop(r, path)
	case r.Method == http.MethodPost:
		var request document
		var ident identifier
		_ = json.Unmarshal(body, &request) // validateBody has already parsed it.
		if decodeField(request, "identifier", &ident) && (ident.Name != rest[0] || !slices.Equal(ident.Namespace, namespace)) {
			return 0, nil, &apiError{http.StatusBadRequest, "TableIdentifierMismatch", "Table identifier in path does not match the one in the request body"}
		}
		delete(request, "identifier")
		before := l.load(r, path)
		status, response, apiErr := l.commit(r, path, request)
		return status, response, cmp.Or(apiErr, l.deleteUnloggedMetadata(r.Context(), before, response))
	}
	return l.forward(r, path, body)
}

// load returns the backend's response for the table at path. The commit that follows reports errors.
func (l *lakekeeper) load(r *http.Request, path string) any {
	request := r.Clone(r.Context())
	request.Method = http.MethodGet
	_, response, _ := l.forward(request, path, nil)
	return response
}

// deleteUnloggedMetadata deletes the metadata files that left the metadata log between two responses.
// Lakekeeper does that unless the table disables it.
func (l *lakekeeper) deleteUnloggedMetadata(ctx context.Context, before, after any) *apiError {
	type logEntry struct {
		File string `json:"metadata-file"`
	}
	var old, current struct {
		Properties map[string]string `json:"properties"`
		Log        []logEntry        `json:"metadata-log"`
	}
	committed := decodeField(before, "metadata", &old) && decodeField(after, "metadata", &current)
	if !committed || current.Properties["write.metadata.delete-after-commit.enabled"] == "false" {
		return nil
	}

	for _, entry := range old.Log {
		if slices.Contains(current.Log, entry) {
			continue
		}
		if err := l.lake.deleteObject(ctx, entry.File); err != nil {
			return &apiError{http.StatusInternalServerError, "InternalServerError", err.Error()}
		}
	}
	return nil
}

func (l *lakekeeper) handleRename(r *http.Request, body []byte) (int, any, *apiError) {
	var request struct {
		Source      identifier `json:"source"`
		Destination identifier `json:"destination"`
	}
	if err := json.Unmarshal(body, &request); err != nil {
		return 0, nil, &apiError{http.StatusUnprocessableEntity, "", err.Error()}
	}
	request.Source, request.Destination = request.Source.mapNames(encodeName), request.Destination.mapNames(l.registerName)
	return l.forward(r, "/v1/tables/rename", encodeJSON(request))
}

// forwardLoad forwards a request that returns a table, and adds the object store configuration and
// credentials to the response.
func (l *lakekeeper) forwardLoad(r *http.Request, path string, body []byte) (int, any, *apiError) {
	status, response, apiErr := l.forward(r, path, body)
	var metadata struct {
		UUID     string `json:"table-uuid"`
		Location string `json:"location"`
	}
	if !decodeField(response, "metadata", &metadata) {
		return status, response, apiErr
	}

	l.mu.Lock()
	l.locations[metadata.UUID] = metadata.Location
	l.mu.Unlock()

	config := map[string]string{
		"s3.endpoint": l.lake.S3Endpoint, "s3.region": l.lake.Region, "client.region": l.lake.Region, "s3.path-style-access": "true",
	}
	doc := response.(document) //nolint:forcetypeassert // decodeField checked the type.
	switch {
	case r.Header.Get(delegationHeader) == "client-managed": // Omitting the header is not enough.
	case l.opts.RemoteSigning:
		config["s3.remote-signing-enabled"] = "true"
		for _, prefix := range []string{"s3.", ""} {
			config[prefix+"signer.uri"] = l.baseURI(r) + "/"
			config[prefix+"signer.endpoint"] = "v1/signer/" + LakekeeperPrefix + "/tabular-id/" + metadata.UUID + "/v1/aws/s3/sign"
		}
	default:
		if err := l.lake.VendCredentials(r.Context(), metadata.Location, config); err != nil {
			return 0, nil, &apiError{http.StatusInternalServerError, "InternalServerError", err.Error()}
		}
		config["s3.session-token-expires-at-ms"] = strconv.FormatInt(time.Now().Add(l.opts.CredentialTTL).UnixMilli(), 10)
		doc["storage-credentials"] = encodeJSON([]any{map[string]any{"prefix": metadata.Location, "config": config}})
	}
	doc["config"] = encodeJSON(config)
	return status, doc, nil
}

// paginate returns the requested page of a list. A page token is the offset of its first item.
func paginate[T any](r *http.Request, field string, all []T) (int, any, *apiError) {
	from, _ := strconv.Atoi(r.URL.Query().Get("pageToken")) // A missing token selects the first page.
	size, err := strconv.Atoi(r.URL.Query().Get("pageSize"))
	if err != nil {
		size = lakekeeperPageLimit
	}

	response := map[string]any{}
	if from+size < len(all) {
		response["next-page-token"] = strconv.Itoa(from + size)
	}
	response[field] = all[min(from, len(all)):min(from+size, len(all))]
	return http.StatusOK, response, nil
}

// decodeField decodes a field of a response and reports whether it succeeded.
func decodeField(response any, field string, into any) bool {
	doc, ok := response.(document)
	return ok && doc[field] != nil && json.Unmarshal(doc[field], into) == nil
}

// restoreName sets a field of the response to the original name, if the field is present.
func restoreName(response any, field string, name []string) any {
	if doc, ok := response.(document); ok && doc[field] != nil {
		doc[field] = encodeJSON(name)
	}
	return response
}

func encodeJSON(value any) json.RawMessage {
	data, _ := json.Marshal(value) // Cannot fail for maps, slices and strings.
	return data
}
