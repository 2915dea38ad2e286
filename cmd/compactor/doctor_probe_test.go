package main

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func s3Error(status int, code string) testenv.Action {
	return testenv.RespondWithoutForward(status, `<?xml version="1.0"?><Error><Code>`+code+`</Code><Message>no</Message></Error>`)
}

// fillTrash gives the table files in its trash.
func (f *fixture) fillTrash() {
	f.t.Helper()
	tabletest.AppendFiles(f.t, f.create(), 2, 1)
	require.Zero(f.t, f.runOnTable("expire", "--older-than", "0s").code)
	require.NotEmpty(f.t, f.trash())
}

func TestDoctor_ProbesTheTrash(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.fillTrash()
	before, metadata := f.objects(), f.load().MetadataLocation()

	isCopy := func(r *http.Request) bool {
		return r.Header.Get("X-Amz-Copy-Source") != "" && !r.URL.Query().Has("partNumber")
	}
	for name, c := range map[string]struct {
		rule     testenv.Rule
		findings []string
		undo     string
	}{
		"healthy": {testenv.Rule{Action: testenv.Forward()}, []string{}, "can be undone for 7d"},
		"copies to the trash fail": {
			testenv.Rule{Match: func(r *http.Request) bool {
				return r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, ".trashed")
			}, Action: s3Error(400, "InvalidTag")},
			[]string{"store: trash: failed", "store: undo: warning"}, "could not be undone",
		},
		"copies back have no effect": {
			testenv.Rule{
				Match:  func(r *http.Request) bool { return isCopy(r) && !isInTrash(r.URL.Path) },
				Action: testenv.RespondWithoutForward(200, `<CopyObjectResult><ETag>"1"</ETag></CopyObjectResult>`),
			},
			[]string{"store: restore: failed", "store: undo: warning"}, "could not be undone",
		},
		"the trash is closed": {
			testenv.Rule{Match: func(r *http.Request) bool { return r.Method == http.MethodPut && isInTrash(r.URL.Path) }, Action: s3Error(403, "AccessDenied")},
			[]string{"store: undo: warning"}, "cannot be undone, and expire deletes files at once",
		},
	} {
		f.s3.ClearRules()
		f.s3.Handle(c.rule)
		rep, r := f.doctor(f.name(), "--probe", "table")
		require.Equal(t, c.findings, rep.findings(), "%s: %s", name, r.stdout)
		require.Contains(t, rep.messages("store", "undo"), c.undo, name)
		require.Equal(t, name == "healthy", rep.messages("store", "purge") != "", name)
		require.Equal(t, before, f.objects(), name)
	}
	require.Equal(t, metadata, f.load().MetadataLocation())

	f.s3.ClearRules()
	f.env["COMPACTOR_DEFAULTS_EXPIRE_USE_TRASH"] = "false"
	rep, _ := f.doctor(f.name(), "--probe", "table")
	require.Contains(t, rep.messages("store", "undo"), "by expire cannot be undone")
}

func TestDoctor_ProbeLeavesNoVersions(t *testing.T) {
	t.Parallel()
	f := newVersionedFixture(t)
	f.fillTrash()
	versions := func() (ids []string) {
		page, err := f.s3Client().ListObjectVersions(t.Context(), &s3.ListObjectVersionsInput{Bucket: &f.lake.Bucket})
		require.NoError(t, err)
		for _, v := range page.Versions {
			ids = append(ids, *v.Key+" "+*v.VersionId)
		}
		for _, marker := range page.DeleteMarkers {
			ids = append(ids, *marker.Key+" "+*marker.VersionId)
		}
		return ids
	}
	before, objects := versions(), f.objects()

	rep, r := f.doctor(f.name(), "--probe", "table")
	require.Zero(t, r.code, r.stdout)
	require.Contains(t, rep.messages("store", "undo"), "the bucket is versioned")
	require.Equal(t, before, versions())

	// The documented policy does not allow deleting versions.
	f.s3.Handle(testenv.Rule{Match: func(r *http.Request) bool { return r.Method == http.MethodDelete && r.URL.Query().Has("versionId") }, Action: s3Error(403, "AccessDenied")})
	rep, r = f.doctor(f.name(), "--probe", "table")
	require.Zero(t, r.code, r.stdout)
	require.Contains(t, rep.messages("store", "cleanup"), "keeps old versions")
	require.Equal(t, objects, f.objects())
}

func TestDoctor_ProbesCommits(t *testing.T) {
	t.Parallel()
	testenv.EachCatalog(t, func(t *testing.T, lake *testenv.Lake) {
		f := newFixtureOn(t, lake)
		tabletest.AppendFiles(t, f.create(), 1, 1)
		metadata := f.load().MetadataLocation()
		respond := func(status int) testenv.Rule {
			isCommit := func(r *http.Request) bool { return f.commitMatcher()(r.Method, r.URL.Path) }
			return testenv.Rule{Match: isCommit, Action: testenv.RespondWithoutForward(status, `{"error":{"message":"no"}}`)}
		}

		for i, c := range []struct {
			rule     testenv.Rule
			findings []string
		}{
			{testenv.Rule{Action: testenv.Forward()}, []string{}},
			{respond(403), []string{"catalog: commits: error"}},
			{respond(405), []string{"catalog: commits: error"}},
			{respond(400), []string{"catalog: commits: skipped"}},
			{respond(500), []string{"catalog: commits: failed"}},
		} {
			f.catalog.ClearRules()
			f.catalog.Handle(c.rule)
			rep, r := f.doctor(f.name(), "--probe", "table")
			require.NotEmpty(t, rep.messages("catalog", "commits"), i)
			require.Equal(t, c.findings, rep.findings(), r.stdout)
		}
		require.Equal(t, metadata, f.load().MetadataLocation())
	})
}

func TestDoctor_ProbeDeletesNothingIfTheCatalogForbidsIt(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFiles(t, f.create(), 1, 1)
	f.injectCatalogConfig("s3.delete-enabled", "false")
	isDelete := func(r testenv.Request) bool { return r.Method == http.MethodDelete || r.Query.Has("delete") }
	before := f.objects()

	rep, r := f.doctor(f.name(), "--probe", "table")
	require.Equal(t, []string{"store: deletes: warning", "store: delete: skipped"}, rep.findings(), r.stdout)
	require.Zero(t, f.s3.Count(isDelete))
	left := slices.DeleteFunc(f.objects(), func(path string) bool { return slices.Contains(before, path) })
	require.Len(t, left, 1)
	require.Contains(t, rep.messages("store", "delete"), left[0]+" stays")

	f.env["COMPACTOR_STORAGE_OVERRIDE_DELETE_DISABLED"] = "true"
	rep, r = f.doctor(f.name(), "--probe", "table")
	require.Empty(t, rep.findings(), r.stdout)
	require.Len(t, f.objects(), len(before)+1)
}
