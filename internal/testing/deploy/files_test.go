package deploy

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestWorkflows(t *testing.T) {
	files, err := filepath.Glob(root + "/.github/workflows/*.yml")
	require.NoError(t, err)
	require.Len(t, files, 4)
	status, out := runCommand(t, nil, toolPath(t, "actionlint"), append([]string{"-no-color"}, files...)...)
	require.Zero(t, status, out)

	for _, file := range files {
		raw, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, script := range regexp.MustCompile(`(?:scripts|\.ci)/[a-z.-]+|configs/\S+`).FindAllString(string(raw), -1) {
			if !strings.Contains(script, "*") {
				require.FileExists(t, filepath.Join(root, script))
			}
		}
	}
}

func TestToolchain_IsPinnedOnlyInGoMod(t *testing.T) {
	require.Regexp(t, `(?m)^toolchain go1\.\d+\.\d+$`, readFile(t, "go.mod"))
	selectsGo := regexp.MustCompile(`(?:golang:|go-version(?:-file)?: "?)([\w.]+)`)

	for _, file := range []string{
		".github/workflows/ci.yml", ".github/workflows/release.yml", ".github/workflows/slow.yml", ".github/workflows/smoke.yml",
		"configs/compose/lakekeeper-minio.yaml", "configs/docker/Dockerfile",
	} {
		matches := selectsGo.FindAllStringSubmatch(readFile(t, file), -1)
		require.NotEmpty(t, matches, file)
		for _, match := range matches {
			require.Contains(t, []string{"go.mod", "1"}, match[1], file)
		}
	}
}

func TestRelease_WaitsForTestsAndAudit(t *testing.T) {
	var release struct {
		Jobs map[string]struct {
			Uses        string
			Needs       []string
			Permissions map[string]string
		}
	}
	require.NoError(t, yaml.Unmarshal([]byte(readFile(t, ".github/workflows/release.yml")), &release))

	publishers := 0
	for name, job := range release.Jobs {
		if len(job.Permissions) == 0 { // The workflow's default is read-only.
			continue
		}
		publishers++
		var prerequisites string
		for _, needed := range job.Needs {
			prerequisites += readFile(t, release.Jobs[needed].Uses)
		}
		for _, command := range []string{".ci/run", "make smoke", "make audit"} {
			require.Contains(t, prerequisites, "run: "+command, name)
		}
	}
	require.NotZero(t, publishers)
}

func TestCompose(t *testing.T) {
	options, err := cli.NewProjectOptions([]string{root + "/configs/compose/lakekeeper-minio.yaml"},
		cli.WithProfiles([]string{"smoke"}), cli.WithEnv([]string{"SMOKE_S3_ACCESS_KEY_ID="}))
	require.NoError(t, err)
	project, err := options.LoadProject(t.Context())
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"db", "store", "migrate", "catalog", "bootstrap", "warehouse", "smoke"}, project.ServiceNames())

	smoke, err := project.GetService("smoke")
	require.NoError(t, err)
	require.Empty(t, *smoke.Environment["SMOKE_S3_ACCESS_KEY_ID"], "an empty key selects vended credentials")
	require.Equal(t, "compactor-secret", *smoke.Environment["SMOKE_S3_SECRET_ACCESS_KEY"])
	script := readFile(t, smoke.Command[0])
	for name := range smoke.Environment {
		require.Contains(t, script, name)
	}
}

func TestSystemdUnits(t *testing.T) {
	checkSystemdUnits(t, "compactor")
	checkSystemdUnits(t, "compactor-check")

	content := readFile(t, "configs/systemd/compactor.service")
	require.Contains(t, content, "\nEnvironment=TMPDIR=/var/tmp\n", "sorts must not spill to a tmpfs")
	seconds, err := strconv.Atoi(regexp.MustCompile(`TimeoutStopSec=(\d+)`).FindStringSubmatch(content)[1])
	require.NoError(t, err)
	require.GreaterOrEqual(t, seconds, gracePeriodSeconds)
}

// checkSystemdUnits checks a service and its timer.
func checkSystemdUnits(t *testing.T, name string) {
	t.Helper()
	dir := t.TempDir()
	for _, unit := range []string{name + ".service", name + ".timer"} {
		content := readFile(t, "configs/systemd", unit)
		// systemd-analyze requires the executable to exist.
		content = strings.Replace(content, "ExecStart=/usr/local/bin/compactor", "ExecStart=/bin/true", 1)
		require.NoError(t, os.WriteFile(filepath.Join(dir, unit), []byte(content), 0o600))
	}

	service := filepath.Join(dir, name+".service")
	status, out := runCommand(t, nil, "systemd-analyze", "verify", "--man=no", "--recursive-errors=no", service, filepath.Join(dir, name+".timer"))
	require.Zero(t, status, out)
	require.Empty(t, out)

	// The exposure score is 1.2 out of 10, due to network access and the dynamic user.
	status, out = runCommand(t, nil, "systemd-analyze", "security", "--offline=yes", "--no-pager", "--threshold=13", service)
	require.Zero(t, status, out)

	content := readFile(t, "configs/systemd", name+".service")
	command := regexp.MustCompile(`ExecStart=\S+ (.*)`).FindStringSubmatch(content)[1]
	requireAccepted(t, strings.Fields(command), readFile(t, "configs/lakekeeper-minio.yaml"))
}

func TestCronLine(t *testing.T) {
	var commands []string
	for line := range strings.Lines(readFile(t, "configs/cron/compactor")) {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(line, "#") || regexp.MustCompile(`^[A-Z]+=`).MatchString(line) {
			continue
		}
		_, err := cron.ParseStandard(strings.Join(fields[:5], " "))
		require.NoError(t, err)
		require.Equal(t, "compactor", fields[5], "the user")
		require.NotContains(t, line, "%", "cron would end the command there")
		begin, end := slices.Index(fields, "--all")-1, slices.Index(fields, "2>&1")
		commands = append(commands, fields[begin])
		require.NotContains(t, line, "json", "the JSON report would log hundreds of lines per table")
		requireAccepted(t, fields[begin:end], readFile(t, "configs/lakekeeper-minio.yaml"))
		status, out := runCommand(t, nil, "bash", "-n", "-c", strings.Join(fields[6:], " "))
		require.Zero(t, status, out)
	}
	require.Equal(t, []string{"run", "check"}, commands)
}

func TestSchedules_AgreeOnRetention(t *testing.T) {
	for _, path := range []string{"README.md", "configs/cron/compactor", "configs/systemd/compactor.service", "docs/guides/schedule.md"} {
		content := readFile(t, path)
		commands := regexp.MustCompile(`compactor run .*--max-duration`).FindAllString(content, -1)
		require.NotEmpty(t, commands, path)
		for _, command := range commands {
			require.Contains(t, command, "--expire --orphans", path)
		}
		require.Regexp(t, `older_than.*: 7d`, content, path)
		require.NotContains(t, content, "EXPIRE_OLDER_THAN=", "the variable would override tables entries")
	}

	rendered, err := render(t, "compactor", guideValues(t, "reference/schedulers.md"))
	require.NoError(t, err)
	var want struct{ Defaults any }
	require.NoError(t, yaml.Unmarshal([]byte(retention), &want))
	for _, configMap := range ofType[*corev1.ConfigMap](append(rendered, decodeObjects(t, readFile(t, "configs/kubernetes/config.yaml"))...)) {
		var got struct{ Defaults any }
		require.NoError(t, yaml.Unmarshal([]byte(configMap.Data["compactor.yaml"]), &got))
		require.Equal(t, want, got)
	}
}
