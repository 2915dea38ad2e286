package deploy

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
)

// gracePeriodSeconds is the time that compactor may need to exit after SIGTERM. See
// configs/kubernetes/cronjob.yaml for the breakdown.
const gracePeriodSeconds = 120

func strictDecoder(t *testing.T) runtime.Decoder {
	t.Helper()
	scheme := runtime.NewScheme()
	groups := runtime.NewSchemeBuilder(batchv1.AddToScheme, corev1.AddToScheme, networkingv1.AddToScheme)
	require.NoError(t, groups.AddToScheme(scheme))
	return serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
}

// decodeObjects decodes a manifest into Kubernetes API types. It fails on unknown or duplicate
// fields.
func decodeObjects(t *testing.T, manifest string) []runtime.Object {
	t.Helper()
	decoder := strictDecoder(t)
	var out []runtime.Object
	for _, doc := range strings.Split("\n"+manifest, "\n---\n") {
		if strings.TrimSpace(doc) == "" {
			continue
		}
		object, _, err := decoder.Decode([]byte(doc), nil, nil)
		require.NoError(t, err, doc)
		out = append(out, object)
	}
	return out
}

// ofType returns the objects of type T.
func ofType[T runtime.Object](objects []runtime.Object) []T {
	var out []T
	for _, o := range objects {
		if typed, ok := o.(T); ok {
			out = append(out, typed)
		}
	}
	return out
}

func TestKubernetesManifests(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(root, "configs/kubernetes/*.yaml"))
	require.NoError(t, err)
	var all []runtime.Object
	for _, file := range files {
		raw, err := os.ReadFile(file)
		require.NoError(t, err)
		all = append(all, decodeObjects(t, string(raw))...)
	}

	require.Len(t, ofType[*corev1.ServiceAccount](all), 1)
	require.Len(t, ofType[*batchv1.CronJob](all), 2)
	require.Subset(t, ofType[*batchv1.CronJob](all)[0].Spec.JobTemplate.Spec.Template.Spec.Containers[0].Args, []string{"check", "--all"})
	checkCronJobs(t, all)
}

func TestDecoder_RejectsUnknownField(t *testing.T) {
	manifest := strings.Replace(readFile(t, "configs/kubernetes/cronjob.yaml"), "timeZone:", "timezone:", 1)
	decoder := strictDecoder(t)
	_, _, err := decoder.Decode([]byte(manifest), nil, nil)
	require.ErrorContains(t, err, `unknown field "spec.timezone"`)
}

// checkCronJobs checks every CronJob and the objects that it references.
func checkCronJobs(t *testing.T, all []runtime.Object) {
	t.Helper()
	configs := map[string]string{}
	for _, c := range ofType[*corev1.ConfigMap](all) {
		configs[c.Name] = c.Data["compactor.yaml"]
	}

	for _, job := range ofType[*batchv1.CronJob](all) {
		checkSchedule(t, job)
		pod := job.Spec.JobTemplate.Spec.Template
		checkPod(t, pod.Spec)
		require.Contains(t, configs, pod.Spec.Volumes[0].ConfigMap.Name)
		requireAccepted(t, pod.Spec.Containers[0].Args, configs[pod.Spec.Volumes[0].ConfigMap.Name])
		for _, policy := range ofType[*networkingv1.NetworkPolicy](all) {
			for k, v := range policy.Spec.PodSelector.MatchLabels {
				require.Equal(t, v, pod.Labels[k], "the policy must select the pod")
			}
		}
	}
}

func checkSchedule(t *testing.T, job *batchv1.CronJob) {
	t.Helper()
	_, err := cron.ParseStandard(job.Spec.Schedule)
	require.NoError(t, err)
	require.NotNil(t, job.Spec.TimeZone)
	_, err = time.LoadLocation(*job.Spec.TimeZone)
	require.NoError(t, err)
	require.Equal(t, batchv1.ForbidConcurrent, job.Spec.ConcurrencyPolicy)
	if job.Spec.JobTemplate.Spec.CompletionMode == nil {
		require.Zero(t, *job.Spec.JobTemplate.Spec.BackoffLimit)
	}
	require.LessOrEqual(t, len(job.Name), 52, "Kubernetes adds eleven characters to the name")
}

// checkPod checks a pod's security context, resources and termination grace period.
func checkPod(t *testing.T, pod corev1.PodSpec) {
	t.Helper()
	require.True(t, *pod.SecurityContext.RunAsNonRoot)
	require.NotZero(t, *pod.SecurityContext.RunAsUser)
	require.Equal(t, corev1.SeccompProfileTypeRuntimeDefault, pod.SecurityContext.SeccompProfile.Type)
	require.False(t, *pod.AutomountServiceAccountToken)
	require.GreaterOrEqual(t, *pod.TerminationGracePeriodSeconds, int64(gracePeriodSeconds))

	require.Len(t, pod.Containers, 1)
	c := pod.Containers[0]
	require.True(t, *c.SecurityContext.ReadOnlyRootFilesystem)
	require.False(t, *c.SecurityContext.AllowPrivilegeEscalation)
	require.Equal(t, []corev1.Capability{"ALL"}, c.SecurityContext.Capabilities.Drop)
	require.GreaterOrEqual(t, c.Resources.Limits.Memory().Value(), int64(512<<20))
	require.NotNil(t, pod.Volumes[1].EmptyDir.SizeLimit)
	require.Equal(t, pod.Volumes[1].EmptyDir.SizeLimit.Value(), c.Resources.Requests.StorageEphemeral().Value())
	if c.Args[0] != "check" { // It does not sort.
		require.Contains(t, c.Env, corev1.EnvVar{Name: "COMPACTOR_TEMP_SIZE", Value: pod.Volumes[1].EmptyDir.SizeLimit.String() + "B"})
	}
	for _, e := range c.Env {
		require.NotContains(t, e.Name, "SECRET", "secrets must come from a Secret")
		require.NotEqual(t, "GOMEMLIMIT", e.Name, "compactor derives it from the memory limit")
	}
}
