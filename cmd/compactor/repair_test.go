package main

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/checktest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func TestRepair_RecommendedCommandsFixEveryBranch(t *testing.T) {
	t.Parallel()
	config, tbl := sampleTable(t)
	tx := tabletest.AppendToBranch(t, tbl, "audit", tabletest.SequentialRows(100, 1)).NewTransaction()
	require.NoError(t, tx.SetProperties(map[string]string{"compactor.disabled": "true", "compactor.branch": "audit"}))
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)
	checktest.Open(t, tbl).Inject("missing data file")
	f := &fixture{t: t, env: map[string]string{"COMPACTOR_CONFIG": config}}

	for args, code := range map[string]int{
		"watched.events":                                              6,
		"--dry-run watched.events":                                    6,
		"--dry-run --drop-missing-files watched.events":               0,
		"--drop-missing-files --max-missing-ratio 0.1 watched.events": 6,
		"--max-missing-ratio 0 watched.events":                        2,
		"--branch unknown watched.events":                             2,
		"watched.*":                                                   2,
	} {
		r := f.compactor(strings.Fields("repair -o json " + args)...)
		require.Equal(t, code, r.code, "%s: %s", args, r.stdout+r.stderr)
		requireValidReport(t, r.stdout)
	}

	for range 2 {
		r := f.compactor("check", "watched.events")
		require.Equal(t, 6, r.code, r.stdout)
		r = f.compactor(strings.Fields(regexp.MustCompile(`compactor (repair .*)`).FindStringSubmatch(r.stdout)[1])...)
		require.Zero(t, r.code, r.stdout+r.stderr)
		require.Contains(t, r.stdout, "dropped 10 rows of missing files")
	}
	require.Zero(t, f.compactor("check", "--read-data", "watched.events").code)
}

func TestRepair_VersionedBucket(t *testing.T) {
	t.Parallel()
	f := newVersionedFixture(t)
	rows := tabletest.Rows(t, tabletest.AppendFilesInOneCommit(t, f.create(), 3, 2))
	victim := checktest.Open(t, f.load())

	// A restored manifest can reveal a loss that the operator has not seen.
	first := victim.Files(checktest.IsData)[0]
	victim.CopyEntry(first, checktest.Record{"file_path": first.FilePath() + ".lost"})
	victim.Remove(victim.Files(checktest.IsData)[0].Manifest)
	require.Equal(t, 6, f.runOnTable("repair", "--drop-missing-files").code)
	victim.Restore()

	// Missing files are restored, even if the flags allow dropping them.
	for _, corruption := range []string{"missing data file", "missing manifest"} {
		victim.Inject(corruption)
		r := f.runOnTable("repair", "--drop-missing-files", "--drop-missing-manifests")
		require.Zero(t, r.code, r.stdout)
		require.Contains(t, r.stdout, "restore its previous version")
		require.Equal(t, rows, tabletest.Rows(t, f.load()), corruption)
	}

	// A corrupt file is not replaced, but the printed command restores it.
	victim.Truncate(victim.Inject("truncated data file")) // The previous version is now damaged too.
	truncated := f.runOnTable("repair", "--drop-missing-files")
	require.Equal(t, 6, truncated.code, truncated.stdout)
	args := regexp.MustCompile(`copy-object --bucket (\S+) --key (\S+) --copy-source '(\S+)'`).FindStringSubmatch(truncated.stdout)
	require.NotNil(t, args, truncated.stdout)
	_, err := f.s3Client().CopyObject(t.Context(), &s3.CopyObjectInput{Bucket: &args[1], Key: &args[2], CopySource: &args[3]})
	require.NoError(t, err)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	// The first file has earlier versions by now.
	victim = checktest.Open(t, f.load())
	victim.Inject("wrong bounds")
	blocked := f.runOnTable("repair", "--read-data")
	require.Equal(t, 6, blocked.code, blocked.stdout)
	require.Contains(t, blocked.stdout, "copy-object")
	require.Zero(t, f.runOnTable("repair", "--read-data", "--ignore-versions", "--dry-run").code)
	victim.Restore()

	f.s3.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return r.URL.Query().Has("versions") },
		Action: testenv.RespondWithoutForward(http.StatusForbidden, "<Error><Code>AccessDenied</Code></Error>"),
	})
	victim.Inject("missing data file")
	r := f.runOnTable("repair", "--drop-missing-files")
	require.Equal(t, 6, r.code, r.stdout)
	require.Contains(t, r.stdout, "list-object-versions")
	require.Contains(t, r.stdout, "--drop-missing-files --ignore-versions")
	require.Zero(t, f.commitCount())
	require.Equal(t, "done", f.runOnTable("repair", "--drop-missing-files", "--ignore-versions").step(t).Status)

	// A file that never existed has no delete marker.
	victim = checktest.Open(t, f.load())
	file := victim.Files(checktest.IsData)[0]
	victim.CopyEntry(file, checktest.Record{"file_path": file.FilePath() + ".parquet"})
	r = f.runOnTable("repair", "--drop-missing-files")
	require.Zero(t, r.code, r.stdout)
	require.Contains(t, r.stdout, "s3:ListBucketVersions")
	require.Len(t, tabletest.Rows(t, f.load()), 4)
}
