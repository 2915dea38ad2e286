package deploy

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/v2/lint"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"
)

const chart = root + "/configs/helm/compactor"

// parseValues parses Helm values from YAML.
func parseValues(t *testing.T, content string) map[string]any {
	t.Helper()
	out := map[string]any{}
	require.NoError(t, yaml.Unmarshal([]byte(content), &out))
	return out
}

// requiredValues holds the values that every installation must set.
const requiredValues = "config: {catalog: {type: rest, uri: 'https://lake.example/catalog', warehouse: lake}, claim: {mode: advisory}}\n"

// render is the equivalent of "helm template".
func render(t *testing.T, release, content string) ([]runtime.Object, error) {
	t.Helper()
	loaded, err := loader.Load(chart)
	require.NoError(t, err)
	options := common.ReleaseOptions{Name: release, Namespace: "lake", IsInstall: true, Revision: 1}
	merged, err := util.ToRenderValues(loaded, parseValues(t, content), options, common.DefaultCapabilities)
	if err != nil {
		return nil, err
	}
	files, err := engine.Render(loaded, merged)
	if err != nil {
		return nil, err
	}

	var all []runtime.Object
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if filepath.Ext(name) == ".yaml" {
			all = append(all, decodeObjects(t, files[name])...)
		}
	}
	return all, nil
}

func TestChart_Lint(t *testing.T) {
	for _, content := range []string{"", "existingSecret: ''", "networkPolicy: {enabled: false}"} {
		result := lint.RunAll(chart, parseValues(t, requiredValues+content), "lake")
		require.Empty(t, result.Messages)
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
	require.Len(t, jobs, 1)
	require.Equal(t, "compactor-nightly", jobs[0].Name)
	c := jobs[0].Spec.JobTemplate.Spec.Template.Spec.Containers[0]
	require.Equal(t, "ghcr.io/OWNER/compactor:0.1.0", c.Image)
	require.Equal(t, "compactor", c.EnvFrom[0].SecretRef.Name)
	require.Len(t, ofType[*networkingv1.NetworkPolicy](all), 1)
}

// Each pod's completion index selects its shard.
func TestChart_Shards(t *testing.T) {
	all, err := render(t, "lake", requiredValues+`jobs: [{name: orders, schedule: "@daily", args: [compact, sales.orders], processes: 3}]`)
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
	require.Equal(t, "JOB_NAME", c.Env[1].Name)
	require.Equal(t, corev1.EnvVar{Name: "COMPACTOR_METRICS_JOB", Value: "lake-compactor-orders"}, c.Env[2], "each job needs its own Pushgateway group")
	args := strings.NewReplacer("$(JOB_COMPLETION_INDEX)", "2", "$(JOB_NAME)", "lake-orders-29694720").Replace(strings.Join(c.Args, "\n"))
	requireAccepted(t, strings.Split(args, "\n"), ofType[*corev1.ConfigMap](all)[0].Data["compactor.yaml"])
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
  defaults: {compact: {target_file_size: 64MiB, when_small_files: 12000000}}
jobs:
  - {name: hourly, schedule: "@hourly", args: [compact, "stream.*"], resources: {limits: {memory: 4Gi}}, timeZone: Europe/Berlin}
  - {name: weekly, schedule: "0 3 * * 0", args: [orphans, --all], suspend: true}
`)
	require.NoError(t, err)

	checkCronJobs(t, all)
	require.Empty(t, ofType[*corev1.ServiceAccount](all))
	require.Empty(t, ofType[*networkingv1.NetworkPolicy](all))
	require.Contains(t, ofType[*corev1.ConfigMap](all)[0].Data["compactor.yaml"], "target_file_size: 64MiB")
	require.Contains(t, ofType[*corev1.ConfigMap](all)[0].Data["compactor.yaml"], "when_small_files: 12000000", "large numbers must not use scientific notation")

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
		"jobs: []": "jobs",
		"jobs: [{name: a, schedule: never, args: [run]}]":                                       "schedule",
		"jobs: [{name: A_b, schedule: '@daily', args: [run]}]":                                  "name",
		"jobs: [{name: a, schedule: '@daily', arg: [run]}]":                                     "arg",
		"jobs: [{name: a, schedule: '@daily', args: [run], terminationGracePeriodSeconds: 30}]": "terminationGracePeriodSeconds",
		"image: {digest: latest}":                                                               "digest",
		"existingsecret: compactor":                                                             "existingsecret",
	} {
		_, err := render(t, "compactor", requiredValues+content)
		require.ErrorContains(t, err, wantErr, content)
	}
}

// Kubernetes limits CronJob names to 52 characters.
func TestChart_RejectsLongName(t *testing.T) {
	const job = requiredValues + "jobs: [{name: nightly-rewrite, schedule: '@daily', args: [run, --all]}]"
	all, err := render(t, strings.Repeat("r", 26), job)
	require.NoError(t, err)
	require.Len(t, ofType[*batchv1.CronJob](all)[0].Name, 52)

	_, err = render(t, strings.Repeat("r", 27), job)
	require.ErrorContains(t, err, "more than 52 characters")
}

// CronJobs with the same name would overwrite each other.
func TestChart_RejectsDuplicateName(t *testing.T) {
	_, err := render(t, "compactor", requiredValues+"jobs: [{name: a, schedule: '@daily', args: [run, --all]}, {name: a, schedule: '@hourly', args: [run, x.y]}]")
	require.ErrorContains(t, err, "twice")
}
