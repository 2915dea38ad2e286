package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func TestTrash_ReliesOnVersionsOnlyForTheGracePeriod(t *testing.T) {
	t.Parallel()
	f := newVersionedFixture(t)
	const copied, versioned = ".trashed", ".json"
	for name, c := range map[string]struct {
		days            int32
		prefix          string
		isOff, isHidden bool
		stated          string
		want, advice    string
	}{
		"a short rule":             {days: 1, want: copied, advice: "keep noncurrent versions for the grace period"},
		"a long rule":              {days: 7, want: versioned, advice: "needs no copies"},
		"another prefix":           {days: 1, prefix: "logs/", want: versioned},
		"a disabled rule":          {days: 1, isOff: true, want: versioned},
		"unreadable rules":         {days: 7, isHidden: true, want: copied, advice: "storage.s3.version_retention"},
		"a long stated period":     {days: 7, isHidden: true, stated: "7d", want: versioned},
		"a short stated period":    {days: 1, isHidden: true, stated: "1d", want: copied},
		"a contradicted statement": {days: 1, stated: "30d", want: copied},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixtureOn(t, f.lake)
			f.ident[1] = strings.ReplaceAll(name, " ", "_")
			rule := types.LifecycleRule{
				Status: types.ExpirationStatusEnabled, Filter: &types.LifecycleRuleFilter{Prefix: &c.prefix},
				NoncurrentVersionExpiration: &types.NoncurrentVersionExpiration{NoncurrentDays: &c.days},
			}
			if c.isOff {
				rule.Status = types.ExpirationStatusDisabled
			}
			_, err := f.s3Client().PutBucketLifecycleConfiguration(t.Context(), &s3.PutBucketLifecycleConfigurationInput{
				Bucket: &f.lake.Bucket, LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: []types.LifecycleRule{rule}},
			})
			require.NoError(t, err)
			f.s3.Handle(testenv.Rule{
				Match:  func(r *http.Request) bool { return c.isHidden && r.URL.Query().Has("lifecycle") },
				Action: testenv.RespondWithoutForward(http.StatusForbidden, "<Error><Code>AccessDenied</Code></Error>"),
			})
			if c.stated != "" {
				f.env["COMPACTOR_STORAGE_S3_VERSION_RETENTION"] = c.stated
			}

			tabletest.AppendFiles(t, f.create(), 2, 1)
			r := f.runOnTable("expire", "--older-than", "0s")
			require.Zero(t, r.code, r.stdout+r.stderr)
			require.Len(t, f.trash(), 1)
			require.True(t, strings.HasSuffix(f.trash()[0], c.want), f.trash())
			if c.advice != "" {
				require.Contains(t, f.compactor("doctor", "-c", f.config, "-o", "json", "--probe", "table", f.name()).stdout, c.advice)
			}
		})
	}
}
