package deploy

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

const chart = root + "/configs/helm/compactor"

// tempFile writes content to a temporary file and returns its path.
func tempFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// retention is the policy of every shipped schedule.
const retention = "defaults: {expire: {enabled: true, older_than: 7d}, orphans: {enabled: true}}"

// requiredValues holds the values that every installation must set.
const requiredValues = "config: {catalog: {type: rest, uri: 'https://lake.example/catalog', warehouse: lake}, claim: {mode: advisory}, " + retention + "}\n"

// render runs "helm template" with the given values.
func render(t *testing.T, release, values string, flags ...string) ([]runtime.Object, error) {
	t.Helper()
	args := append([]string{"template", release, chart, "--namespace=lake", "--values", tempFile(t, values)}, flags...)
	status, out := runCommand(t, nil, toolPath(t, "helm"), args...)
	if status != 0 {
		return nil, errors.New(out)
	}
	return decodeObjects(t, out), nil
}

func TestChart_Lint(t *testing.T) {
	for _, content := range []string{"", "existingSecret: ''", "networkPolicy: {enabled: false}"} {
		status, out := runCommand(t, nil, toolPath(t, "helm"), "lint", "--strict", chart, "--values", tempFile(t, requiredValues+content))
		require.Zero(t, status, out)
	}
}

func TestChart_Defaults(t *testing.T) {
	_, err := render(t, "compactor", "{}")
	require.ErrorContains(t, err, "catalog")

	all, err := render(t, "compactor", requiredValues)
	require.NoError(t, err)
	checkCronJobs(t, all)
	require.YAMLEq(t, strings.TrimPrefix(requiredValues, "config: "), ofType[*corev1.ConfigMap](all)[0].Data["compactor.yaml"], "the chart must not add settings")

	jobs := ofType[*batchv1.CronJob](all)
	require.Len(t, jobs, 2)
	require.Equal(t, []string{"check", "--all"}, jobs[0].Spec.JobTemplate.Spec.Template.Spec.Containers[0].Args)
	require.Equal(t, "compactor-hourly", jobs[1].Name)
	c := jobs[1].Spec.JobTemplate.Spec.Template.Spec.Containers[0]
	require.Equal(t, "compactor:"+releaseVersion(t), c.Image)
	require.Equal(t, "compactor", c.EnvFrom[0].SecretRef.Name)
	require.Len(t, ofType[*networkingv1.NetworkPolicy](all), 1)
}

func TestChart_RequiresRetention(t *testing.T) {
	for defaults, isValid := range map[string]bool{
		"null": false,
		"{expire: {enabled: true, older_than: 7d}}":                           false,
		"{expire: {older_than: 7d}, orphans: {enabled: true}}":                false,
		"{expire: {enabled: true}, orphans: {enabled: true}}":                 false,
		"{expire: {enabled: true, older_than: ''}, orphans: {enabled: true}}": false,
		"{expire: {enabled: true, older_than: 0}, orphans: {enabled: false}}": true,
		"{expire: {enabled: false}, orphans: {enabled: false}}":               true,
	} {
		_, err := render(t, "compactor", strings.Replace(requiredValues, retention, "defaults: "+defaults, 1))
		if isValid {
			require.NoError(t, err, defaults)
		} else {
			require.ErrorContains(t, err, strings.TrimPrefix(retention, "defaults: "), defaults)
		}
	}
}

// Each pod's completion index selects its shard.
func TestChart_Shards(t *testing.T) {
	all, err := render(t, "lake", requiredValues+`jobs: {hourly: null, check: null, orders: {schedule: "@daily", args: [compact, sales.orders], processes: 3}}`)
	require.NoError(t, err)

	job := ofType[*batchv1.CronJob](all)[0]
	checkSchedule(t, job)
	spec := job.Spec.JobTemplate.Spec
	require.Equal(t, batchv1.IndexedCompletion, *spec.CompletionMode)
	require.EqualValues(t, []int32{3, 3}, []int32{*spec.Completions, *spec.Parallelism})
	rules := spec.PodFailurePolicy.Rules
	require.Equal(t, []batchv1.PodFailurePolicyAction{batchv1.PodFailurePolicyActionIgnore, batchv1.PodFailurePolicyActionFailIndex},
		[]batchv1.PodFailurePolicyAction{rules[0].Action, rules[1].Action})

	c := spec.Template.Spec.Containers[0]
	require.Equal(t, c.Name, *rules[1].OnExitCodes.ContainerName)
	require.Equal(t, "JOB_UID", c.Env[1].Name)
	require.Equal(t, corev1.EnvVar{Name: "COMPACTOR_METRICS_JOB", Value: "lake-compactor-orders"}, c.Env[2], "each job needs its own Pushgateway group")
	args := strings.NewReplacer("$(JOB_COMPLETION_INDEX)", "2", "$(JOB_UID)", "0b9c6f4e-52d1-4c3a-9e57-8a1f2d7b6c30").Replace(strings.Join(c.Args, "\n"))
	requireAccepted(t, strings.Split(args, "\n"), ofType[*corev1.ConfigMap](all)[0].Data["compactor.yaml"])
}

func TestChart_ProcessesRequiresShardableCommand(t *testing.T) {
	values := func(args string) string {
		return requiredValues + "jobs: {big: {schedule: '@daily', processes: 2, args: [" + args + "]}}"
	}

	for _, args := range []string{
		"rewrite-data-files, a.b",
		"compact, a.b, --strategy, sort, --shard-timeout=2h",
	} {
		_, err := render(t, "lake", values(args))
		require.NoError(t, err, args)
	}

	for args, wantErr := range map[string]string{
		"run, --all":                      "requires the compact command",
		"expire, compact":                 "requires the compact command",
		"--table, a.b":                    "requires the compact command",
		"compact":                         "requires exactly one table",
		"compact, a.*":                    "requires exactly one table",
		"compact, a.b, a.c":               "requires exactly one table",
		"compact, --verify, a.b":          "requires exactly one table, before any flag",
		"--quiet, compact, a.b":           "requires the compact command",
		"compact, --all":                  "cannot be combined with --all",
		"compact, a.b, --shard=0/2":       "cannot be combined with --shard",
		"compact, a.b, --spark-remote, x": "cannot be combined with --spark-remote",
	} {
		_, err := render(t, "lake", values(args))
		require.ErrorContains(t, err, "job big: processes "+wantErr, args)
	}

	_, err := render(t, "lake", values("compact, a.b"), "--kube-version=1.28.0")
	require.ErrorContains(t, err, "Kubernetes 1.29")
}

// customValues uses every way to extend the pods.
const customValues = requiredValues + `
existingSecret: ""
extraEnv: [{name: SSL_CERT_FILE, value: /etc/ca/ca.crt}]
extraEnvFrom: [{configMapRef: {name: proxy}}]
extraVolumes: [{name: ca, secret: {secretName: lake-ca}}]
extraVolumeMounts: [{name: ca, mountPath: /etc/ca}]
podLabels: {azure.workload.identity/use: "true"}
podAnnotations: {team: lake}
serviceAccount: {annotations: {azure.workload.identity/client-id: client}}
networkPolicy: {extraEgress: [{ports: [{port: 15002}]}]}
jobs:
  hourly: null
  check: null
  orders: {schedule: "@daily", args: [compact, a.b], processes: 2, scratch: {size: 1Ti, storageClassName: fast}}
  "2": {schedule: "@daily", args: [run, --all], scratch: {size: 50Gi}}
  limited: {schedule: "@daily", args: [run, --all], resources: {limits: {ephemeral-storage: 1Gi}}}
`

func TestChart_CustomizesPods(t *testing.T) {
	all, err := render(t, "lake", customValues)
	require.NoError(t, err)
	require.Equal(t, "client", ofType[*corev1.ServiceAccount](all)[0].Annotations["azure.workload.identity/client-id"])

	var pods []corev1.PodSpec
	for _, job := range ofType[*batchv1.CronJob](all) {
		pod := job.Spec.JobTemplate.Spec.Template
		c := pod.Spec.Containers[0]
		require.Equal(t, "true", pod.Labels["azure.workload.identity/use"])
		require.Equal(t, "lake", pod.Annotations["team"])
		require.Contains(t, c.Env, corev1.EnvVar{Name: "SSL_CERT_FILE", Value: "/etc/ca/ca.crt"})
		require.Equal(t, "proxy", c.EnvFrom[0].ConfigMapRef.Name)
		require.Contains(t, c.VolumeMounts, corev1.VolumeMount{Name: "ca", MountPath: "/etc/ca"})
		require.Equal(t, "lake-ca", pod.Spec.Volumes[2].Secret.SecretName)
		pods = append(pods, pod.Spec)
	}

	provisioned, onNode := pods[2], pods[0]
	volume := provisioned.Volumes[1].Ephemeral.VolumeClaimTemplate.Spec
	require.Equal(t, "fast", *volume.StorageClassName)
	require.Equal(t, "1Ti", volume.Resources.Requests.Storage().String())
	require.NotContains(t, provisioned.Containers[0].Resources.Requests, corev1.ResourceEphemeralStorage)
	require.Equal(t, provisioned.SecurityContext.RunAsGroup, provisioned.SecurityContext.FSGroup, "the volume must be writable")
	require.Equal(t, "50Gi", onNode.Volumes[1].EmptyDir.SizeLimit.String())
	checkPod(t, onNode)
}

// A job's settings override the defaults for that job only.
func TestChart_JobOverrides(t *testing.T) {
	all, err := render(t, "lake", `
image: {digest: "sha256:`+strings.Repeat("ab", 32)+`"}
existingSecret: ""
serviceAccount: {create: false, name: maintenance}
networkPolicy: {enabled: false}
config:
  catalog: {type: rest, uri: "https://lake.example/catalog", warehouse: lake}
  claim: {mode: advisory}
  defaults: {compact: {target_file_size: 64MiB, max_files_to_rewrite: 12000000}, expire: {enabled: false}, orphans: {enabled: false}}
jobs:
  check: null
  hourly: {schedule: "@hourly", args: [compact, "stream.*"], resources: {limits: {memory: 4Gi}}, timeZone: Europe/Berlin}
  weekly: {schedule: "0 3 * * 0", args: [orphans, --all], suspend: true}
`)
	require.NoError(t, err)

	checkCronJobs(t, all)
	require.Empty(t, ofType[*corev1.ServiceAccount](all))
	require.Empty(t, ofType[*networkingv1.NetworkPolicy](all))
	require.Contains(t, ofType[*corev1.ConfigMap](all)[0].Data["compactor.yaml"], "target_file_size: 64MiB")
	require.Contains(t, ofType[*corev1.ConfigMap](all)[0].Data["compactor.yaml"], "max_files_to_rewrite: 12000000", "large numbers must not use scientific notation")

	jobs := ofType[*batchv1.CronJob](all)
	require.Len(t, jobs, 2)
	require.Equal(t, []string{"lake-compactor-hourly", "lake-compactor-weekly"}, []string{jobs[0].Name, jobs[1].Name})
	require.Equal(t, []string{"Europe/Berlin", "Etc/UTC"}, []string{*jobs[0].Spec.TimeZone, *jobs[1].Spec.TimeZone})
	require.Equal(t, []bool{false, true}, []bool{*jobs[0].Spec.Suspend, *jobs[1].Spec.Suspend})
	for i, memory := range []string{"4Gi", "2Gi"} {
		pod := jobs[i].Spec.JobTemplate.Spec.Template.Spec
		require.Equal(t, "maintenance", pod.ServiceAccountName)
		require.Equal(t, memory, pod.Containers[0].Resources.Limits.Memory().String())
		require.Empty(t, pod.Containers[0].EnvFrom)
		require.Contains(t, pod.Containers[0].Image, "@sha256:abab")
	}
}

func TestChart_RejectsInvalidValues(t *testing.T) {
	for content, wantErr := range map[string]string{
		"jobs: []":                                                                        "jobs",
		"jobDefaults: {scratch: {size: 10GB}}":                                            "size",
		"podLabels: {azure.workload.identity/use: true}":                                  "want string",
		"podLabels: {app.kubernetes.io/name: other}":                                      "the chart sets app.kubernetes.io/name",
		"extraEnv: [{name: JOB_UID, value: a}]":                                           "the chart sets JOB_UID",
		"extraVolumes: [{name: tmp, emptyDir: {}}]":                                       "volume named tmp",
		"extraVolumeMounts: [{name: a}]":                                                  "mountPath",
		"extraVolumeMounts: [{name: a, mountPath: /tmp/}]":                                "the chart mounts /tmp",
		"jobs: {a: {schedule: never, args: [run]}}":                                       "schedule",
		"jobs: {A_b: {schedule: '@daily', args: [run]}}":                                  "A_b",
		"jobs: {a: {schedule: '@daily', arg: [run]}}":                                     "arg",
		"jobs: {a: {schedule: '@daily', args: [run], terminationGracePeriodSeconds: 30}}": "terminationGracePeriodSeconds",
		"image: {digest: latest}":                                                         "digest",
		"existingsecret: compactor":                                                       "existingsecret",
	} {
		_, err := render(t, "compactor", requiredValues+content)
		require.ErrorContains(t, err, wantErr, content)
	}
}

// Kubernetes limits CronJob names to 52 characters.
func TestChart_RejectsLongName(t *testing.T) {
	const job = requiredValues + "jobs: {hourly: null, check: null, nightly-rewrite: {schedule: '@daily', args: [run, --all]}}"
	all, err := render(t, strings.Repeat("r", 26), job)
	require.NoError(t, err)
	require.Len(t, ofType[*batchv1.CronJob](all)[0].Name, 52)

	_, err = render(t, strings.Repeat("r", 27), job)
	require.ErrorContains(t, err, "more than 52 characters")
}

func TestChart_GuideShardsOwnTheirCompaction(t *testing.T) {
	const config = "config: {catalog: {type: rest, uri: 'https://lake.example', warehouse: lake}, claim: {mode: none}, " + retention +
		", tables: [{match: '*', compact: {enabled: true}}]}\n"
	all, err := render(t, "compactor", config+guideValues(t, "guides/distributed.md"))
	require.NoError(t, err)

	var names []string
	for _, job := range ofType[*batchv1.CronJob](all) {
		names = append(names, job.Name)
	}
	require.Equal(t, []string{"compactor-check", "compactor-hourly", "compactor-orders"}, names)

	want := strings.NewReplacer("config: ", "", "}]", "}, {match: sales.orders, compact: {enabled: false}}]").Replace(config)
	require.YAMLEq(t, want, ofType[*corev1.ConfigMap](all)[0].Data["compactor.yaml"])
}

// guideValues returns the first YAML block of a guide.
func guideValues(t *testing.T, page string) string {
	t.Helper()
	return regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(readFile(t, "docs/"+page))[1]
}

func TestChart_RejectsSecrets(t *testing.T) {
	for _, config := range []string{
		"catalog: {uri: 'postgresql://u:hush@h/d'}",
		"catalog: {uri: 'jdbc:postgresql://h/d?password=hush'}",
		"catalog: {properties: {s3.secret-access-key: hush}}",
		"catalog: {type: glue}, storage: {s3: {secret_access_key: hush}}",
	} {
		_, err := render(t, "compactor", "config: {claim: {mode: none}, "+config+"}")
		require.ErrorContains(t, err, "contains a secret", config)
		require.NotContains(t, err.Error(), "hush")
	}

	_, err := render(t, "compactor", "config: {claim: {mode: none}, catalog: {uri: 'postgresql://u@h:5432/d', token_file: /t}, "+retention+"}")
	require.NoError(t, err)
}
