package testenv

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// dropNamespaces drops the namespaces of the reference catalog whose names contain name, with their
// tables. compactor searches the catalog before it deletes files, so leftover tables would
// slow down all later tests. That is their only effect, so errors are ignored.
func dropNamespaces(catalogURI, name string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()

	type listing struct {
		Namespaces  [][]string
		Identifiers []struct{ Name string }
	}
	send := func(method, path string) (out listing) {
		request, err := http.NewRequestWithContext(ctx, method, catalogURI+"/v1/namespaces"+path, nil)
		if err != nil {
			return out
		}
		if response, err := client.Do(request); err == nil {
			_ = json.NewDecoder(response.Body).Decode(&out)
			_ = response.Body.Close()
		}
		return out
	}

	var drop func(namespace []string)
	drop = func(namespace []string) {
		escaped := url.QueryEscape(strings.Join(namespace, "\x1f"))
		for _, child := range send(http.MethodGet, "?parent="+escaped).Namespaces {
			if len(child) > len(namespace) {
				drop(child)
			}
		}
		for _, table := range send(http.MethodGet, "/"+escaped+"/tables").Identifiers {
			send(http.MethodDelete, "/"+escaped+"/tables/"+url.QueryEscape(table.Name))
		}
		send(http.MethodDelete, "/"+escaped)
	}
	for _, namespace := range send(http.MethodGet, "").Namespaces {
		if strings.Contains(strings.ToLower(namespace[0]), name) {
			drop(namespace)
		}
	}
}
