package store

import (
	"cmp"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/sts"
)

// RoleARN returns the IAM role that PyIceberg's FileIO properties select for S3, or "".
func RoleARN(props map[string]string) string {
	return cmp.Or(props["s3.role-arn"], props["client.role-arn"])
}

// s3Role is an IAM role to assume for S3 requests. The zero value means none.
type s3Role struct{ arn, sessionName string }

func parseS3Role(props map[string]string) s3Role {
	return s3Role{arn: RoleARN(props), sessionName: cmp.Or(props["s3.role-session-name"], props["client.role-session-name"])}
}

// assume returns renewable credentials of the role, which it requests with the credentials in cfg.
func (r s3Role) assume(cfg aws.Config) *aws.CredentialsCache {
	provider := stscreds.NewAssumeRoleProvider(sts.NewFromConfig(cfg), r.arn, func(o *stscreds.AssumeRoleOptions) {
		o.RoleSessionName = cmp.Or(r.sessionName, "compactor")
	})
	return aws.NewCredentialsCache(provider, func(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = time.Minute })
}
