package deploy

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
)

func TestCluster(t *testing.T) {
	c := startControlPlane(t)
	apply := func(t *testing.T, flags ...string) (int, string) {
		return c.try(t, "kubectl", append([]string{"apply", "--validate=strict", "--warnings-as-errors"}, flags...)...)
	}

	t.Run("RejectsInvalidManifests", func(t *testing.T) {
		manifest := readFile(t, "configs/kubernetes/cronjob.yaml")
		for replacement, wantErr := range map[string]string{"runAsNonroot: true": "unknown field", "runAsNonRoot: false": "PodSecurity"} {
			status, out := apply(t, "--dry-run=server", "-f", tempFile(t, strings.Replace(manifest, "runAsNonRoot: true", replacement, 1)))
			require.NotZero(t, status, out)
			require.Contains(t, out, wantErr)
		}
	})

	t.Run("AdmitsPlainManifests", func(t *testing.T) {
		status, out := apply(t, "-f", root+"/configs/kubernetes")
		require.Zero(t, status, out)
		c.createJob(t, "compactor", 1)
	})

	t.Run("InstallsAndUpgradesChart", func(t *testing.T) {
		for _, values := range []string{requiredValues, customValues} {
			file := tempFile(t, values)
			status, out := apply(t, "--dry-run=server", "-f", tempFile(t, c.run(t, "helm", "template", "strict", chart, "--values", file)))
			require.Zero(t, status, out)
			c.run(t, "helm", "upgrade", "--install", "lake", chart, "--values", file)
		}
		c.createJob(t, "lake-compactor-limited", 1)
	})

	t.Run("RecreatedJobGetsNewRunID", func(t *testing.T) {
		c.run(t, "helm", "install", "shards", chart, "--values", tempFile(t, customValues))

		var runIDs []string
		for range 2 {
			pods := c.createJob(t, "shards-compactor-orders", 2)
			first, second := expandedFlags(pods[0]), expandedFlags(pods[1])
			require.ElementsMatch(t, []string{"0/2", "1/2"}, []string{first["--shard"], second["--shard"]})
			require.Equal(t, first["--shard-run-id"], second["--shard-run-id"])
			runIDs = append(runIDs, first["--shard-run-id"])
			c.run(t, "kubectl", "delete", "job", "shards-compactor-orders")
		}
		require.NotEqual(t, runIDs[0], runIDs[1])
	})
}

// createJob creates a Job with the name of its CronJob, and waits until count pods are admitted.
func (c controlPlane) createJob(t *testing.T, cronJob string, count int) []corev1.Pod {
	t.Helper()
	uid := c.run(t, "kubectl", "create", "job", cronJob, "--from=cronjob/"+cronJob, "--warnings-as-errors", "--output=jsonpath={.metadata.uid}")

	var pods corev1.PodList
	waitFor(t, "the pods of "+cronJob, func() bool {
		out := c.run(t, "kubectl", "get", "pods", "--selector=batch.kubernetes.io/controller-uid="+uid, "--output=json")
		pods = corev1.PodList{}
		require.NoError(t, json.Unmarshal([]byte(out), &pods))
		return len(pods.Items) == count
	})
	return pods.Items
}

// expandedFlags returns the flags of a pod's container. Like the kubelet, it expands the variables
// that refer to the pod's labels.
func expandedFlags(pod corev1.Pod) map[string]string {
	fields := map[string]string{}
	for name, value := range pod.Labels {
		fields["metadata.labels['"+name+"']"] = value
	}

	var replacements []string
	container := pod.Spec.Containers[0]
	for _, env := range container.Env {
		if env.ValueFrom != nil {
			replacements = append(replacements, "$("+env.Name+")", fields[env.ValueFrom.FieldRef.FieldPath])
		}
	}

	flags := map[string]string{}
	for _, arg := range container.Args {
		name, value, _ := strings.Cut(arg, "=")
		flags[name] = strings.NewReplacer(replacements...).Replace(value)
	}
	return flags
}
