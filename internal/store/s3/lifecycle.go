package s3

import (
	"cmp"
	"context"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"compactor/internal/store"
	"compactor/internal/store/remote"
)

// VersionRules implements store.Versions.
func (b *Backend) VersionRules(ctx context.Context, path string) (rules store.VersionRules, _ error) {
	loc, err := remote.ParsePrefix(path)
	if err != nil {
		return nil, err
	}

	config, err := b.client.api.GetBucketLifecycleConfiguration(ctx, &s3.GetBucketLifecycleConfigurationInput{Bucket: &loc.Bucket})
	switch stated := b.client.settings.VersionRetention; {
	case remote.ErrorCode(err) == "NoSuchLifecycleConfiguration":
		return nil, nil
	case err != nil && stated > 0:
		return store.VersionRules{{After: stated}}, nil
	case err != nil:
		return nil, remote.TranslateError(err)
	}

	for _, rule := range config.Rules {
		if rule.Status == types.ExpirationStatusEnabled {
			rules = append(rules, versionRulesOf(rule)...)
		}
	}
	return rules, nil
}

// versionRulesOf returns the actions of rule that make a noncurrent version unreadable. It omits those that spare the
// newest noncurrent version, which is the one that a delete leaves. It ignores filters on tags and sizes, which can only
// cause needless copies.
func versionRulesOf(rule types.LifecycleRule) (rules []store.VersionRule) {
	filter := cmp.Or(rule.Filter, &types.LifecycleRuleFilter{})
	and := cmp.Or(filter.And, &types.LifecycleRuleAndOperator{})
	prefix := cmp.Or(aws.ToString(filter.Prefix), aws.ToString(and.Prefix), aws.ToString(rule.Prefix)) //nolint:staticcheck // Older rules have their prefix there.
	add := func(days, spared *int32) {
		if aws.ToInt32(spared) == 0 {
			rules = append(rules, store.VersionRule{Prefix: prefix, After: time.Duration(min(aws.ToInt32(days), maxRuleDays)) * 24 * time.Hour})
		}
	}

	if e := rule.NoncurrentVersionExpiration; e != nil {
		add(e.NoncurrentDays, e.NewerNoncurrentVersions)
	}
	for _, t := range rule.NoncurrentVersionTransitions {
		if isArchiveClass(types.StorageClass(t.StorageClass)) {
			add(t.NoncurrentDays, t.NewerNoncurrentVersions)
		}
	}
	return rules
}

// maxRuleDays keeps a rule's period within a time.Duration.
const maxRuleDays = 100_000
