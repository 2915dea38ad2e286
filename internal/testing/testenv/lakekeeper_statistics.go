package testenv

import (
	"net/http"
	"slices"
)

// commit forwards a commit to the reference catalog, without the updates that an old Lakekeeper loses.
//
// Release 0.13.3 decides which statistics to store by comparing snapshot IDs before and after a commit.
// A snapshot that has statistics on both sides keeps the old file. The commit response shows the new
// file nevertheless; only the next load reveals the loss.
func (l *lakekeeper) commit(r *http.Request, path string, request document) (int, any, *apiError) {
	if !l.opts.IsOld {
		return l.forward(r, path, encodeJSON(request))
	}

	lost := map[string][]document{}
	for _, field := range []string{"statistics", "partition-statistics"} {
		lost[field] = l.dropReplacements(r, path, request, field)
	}

	status, response, rejected := l.forward(r, path, encodeJSON(request))
	doc, _ := response.(document)
	var metadata document
	if !decodeField(doc, "metadata", &metadata) {
		return status, response, rejected
	}

	for field, replacements := range lost {
		for _, file := range replacements {
			others := slices.DeleteFunc(documentList(metadata, field), sameSnapshotAs(file))
			metadata[field] = encodeJSON(append(others, file))
		}
	}
	doc["metadata"] = encodeJSON(metadata)
	return status, doc, nil
}

// dropReplacements removes the updates from request that replace an entry of the given metadata
// field, and returns the statistics files that they would have set.
func (l *lakekeeper) dropReplacements(r *http.Request, path string, request document, field string) []document {
	var replacements []document
	updates := slices.DeleteFunc(documentList(request, "updates"), func(update document) bool {
		var file document
		if !decodeField(update, field, &file) || !slices.ContainsFunc(l.storedStatistics(r, path, field), sameSnapshotAs(file)) {
			return false
		}
		replacements = append(replacements, file)
		return true
	})
	if len(replacements) == 0 {
		return nil
	}

	// Removing the old file in the same commit makes no difference.
	request["updates"] = encodeJSON(slices.DeleteFunc(updates, func(update document) bool {
		isRemoval := string(update["action"]) == `"remove-`+field+`"`
		return isRemoval && slices.ContainsFunc(replacements, sameSnapshotAs(update))
	}))
	return replacements
}

// storedStatistics loads the table at path and returns the entries of a metadata field.
func (l *lakekeeper) storedStatistics(r *http.Request, path, field string) []document {
	var metadata document
	if !decodeField(l.load(r, path), "metadata", &metadata) {
		return nil
	}
	return documentList(metadata, field)
}

func documentList(doc document, field string) []document {
	var list []document
	if !decodeField(doc, field, &list) {
		return nil
	}
	return list
}

func sameSnapshotAs(doc document) func(document) bool {
	return func(other document) bool { return slices.Equal(doc["snapshot-id"], other["snapshot-id"]) }
}
