package main

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

const (
	gettingStartedPage = "docs/getting-started.md"
	schedulePage       = "docs/guides/schedule.md"
	schedulersPage     = "docs/reference/schedulers.md"
	coldFrontPage      = "docs/guides/coldfront.md"

	lambdaSection = "AWS Lambda"
)

// readerPages returns the pages that a docReader follows.
func readerPages() []string {
	return []string{gettingStartedPage, schedulePage, schedulersPage, coldFrontPage}
}

// docReader is the machine of someone who has only what a page requires. It inherits no settings.
// Commands run as written, except that system directories are under root, and that the addresses
// and credentials of the examples are those of the test's servers.
type docReader struct {
	t        *testing.T
	docs     *docFixture
	root     string
	env      []string
	localize *strings.Replacer
}

func newDocReader(t *testing.T, d *docFixture) *docReader {
	root := t.TempDir()
	r := &docReader{t: t, docs: d, root: root}
	r.env = []string{"HOME=" + root + "/home", "PATH=" + root + "/usr/local/bin:" + os.Getenv("PATH")}
	r.localize = strings.NewReplacer(
		"/etc/", root+"/etc/", "/usr/local", root+"/usr/local",
		"http://lakekeeper:8181/catalog", d.catalog.URL, "WAREHOUSE=lake", "WAREHOUSE="+d.lake.Warehouse, "http://minio:9000", d.s3.URL,
		"=ACCESS_KEY", "="+d.lake.AccessKey, "=SECRET_KEY", "="+d.lake.SecretKey, "CLIENT_ID:CLIENT_SECRET", d.lake.AccessKey+":"+d.lake.SecretKey)
	for _, dir := range []string{"home", "checkout/bin", "usr/local/bin", "etc/compactor", "etc/cron.d", "etc/systemd/system"} {
		require.NoError(t, os.MkdirAll(filepath.Join(root, dir), 0o700))
	}

	// The checkout is already built.
	repo, err := filepath.Abs(repoRoot)
	require.NoError(t, err)
	for _, name := range []string{"LICENSE", "Makefile", "cmd", "configs", "go.mod", "internal", "scripts"} {
		require.NoError(t, os.Symlink(filepath.Join(repo, name), filepath.Join(root, "checkout", name)))
	}
	require.NoError(t, os.Symlink(d.bin+"/compactor", root+"/checkout/bin/compactor"))

	// These keep the commands from changing the real machine, even if the test runs as root.
	realMake, err := exec.LookPath("make")
	require.NoError(t, err)
	for name, command := range map[string]string{
		"make":   realMake + ` --old-file=build PREFIX="$HOME/.local" "$@"`,
		"sudo":   `"$@"`,
		"logger": "cat >> " + root + "/syslog",
	} {
		require.NoError(t, os.WriteFile(root+"/usr/local/bin/"+name, []byte("#!/bin/sh\nexec "+command+"\n"), 0o700))
	}
	return r
}

// followGuides follows the pages for new users, once for each way to describe a catalog.
func (d *docFixture) followGuides(t *testing.T) {
	d.addSmallFiles()
	blocks := slices.Concat(docBlocks(t, gettingStartedPage), docBlocks(t, schedulePage))

	t.Run("reader with a REST catalog", func(t *testing.T) {
		r := newDocReader(t, d)
		r.requireCompacts(func() { r.follow(blocks) })
		r.requireCompacts(r.runCron)
	})

	t.Run("reader with PyIceberg", func(t *testing.T) {
		r := newDocReader(t, d)
		writeTextFile(t, r.root+"/home/.pyiceberg.yaml", fmt.Sprintf(
			"catalog:\n  lake: {uri: %q, warehouse: %q, s3.endpoint: %q, s3.region: %q, s3.access-key-id: %q}\n",
			d.catalog.URL, d.lake.Warehouse, d.s3.URL, d.lake.Region, d.lake.AccessKey))
		r.env = append(r.env, "PYICEBERG_CATALOG__LAKE__S3__SECRET_ACCESS_KEY="+d.lake.SecretKey)

		r.requireCompacts(func() {
			r.follow(slices.DeleteFunc(slices.Clone(blocks), func(b docBlock) bool { return b.section == "2. Configure" }))
		})
		r.runSchedulers()
	})

	t.Run("reader with a file in the home directory and libpq's variables", func(t *testing.T) {
		r := newDocReader(t, d)
		require.NoError(t, os.MkdirAll(r.root+"/home/.config/compactor", 0o700))
		writeTextFile(t, r.root+"/home/.config/compactor/compactor.yml", fmt.Sprintf(
			"catalog: {uri: %q, warehouse: %q}\nstorage: {s3: {endpoint: %q, region: %q}}\n", d.catalog.URL, d.lake.Warehouse, d.s3.URL, d.lake.Region))
		db, err := pgx.ParseConfig(d.server.DSN("claims"))
		require.NoError(t, err)
		r.env = append(r.env, "AWS_ACCESS_KEY_ID="+d.lake.AccessKey, "AWS_SECRET_ACCESS_KEY="+d.lake.SecretKey, "AWS_EC2_METADATA_DISABLED=true",
			"PGHOST="+db.Host, fmt.Sprint("PGPORT=", db.Port), "PGUSER="+db.User, "PGPASSWORD="+db.Password, "PGDATABASE="+db.Database)

		r.follow(slices.DeleteFunc(docBlocks(t, schedulePage), func(b docBlock) bool { return !strings.HasPrefix(b.body, "sudo ") }))
		r.requireCompacts(r.runCron)
		require.Contains(t, r.installed("/syslog"), "Claim: advisory mode")
	})

	t.Run("reader with ColdFront", func(t *testing.T) {
		r := newDocReader(t, d)
		require.NoError(t, os.Symlink(d.bin+"/compactor", r.root+"/usr/local/bin/compactor"))
		d.coldFront.Exec(t, "CREATE ROLE maintenance LOGIN PASSWORD 'change-me'")
		d.coldFront.Exec(t, sectionBlock(t, coldFrontPage, "Permissions"))
		dsn, err := url.Parse(d.coldFront.DSN)
		require.NoError(t, err)
		dsn.User = url.UserPassword("maintenance", "change-me")
		r.env = append(r.env, "COLDFRONT_DSN="+dsn.String())

		r.follow(docBlocks(t, coldFrontPage))
		r.requireCompacts(r.runCron)
	})
}

// sectionBlock returns the first code block of a section.
func sectionBlock(t *testing.T, page, section string) string {
	blocks := docBlocks(t, page)
	i := slices.IndexFunc(blocks, func(b docBlock) bool { return b.section == section })
	require.NotEqual(t, -1, i, "%s has no code under %q", page, section)
	return blocks[i].body
}

// execute runs a program with no other variables than env, and returns its output.
func (r *docReader) execute(dir string, env []string, args ...string) string {
	r.t.Helper()
	cmd := exec.CommandContext(r.t.Context(), args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Env = append([]string{}, env...)
	out, err := cmd.CombinedOutput()
	require.NoError(r.t, err, "%s", out)
	return string(out)
}

// follow runs the shell blocks in one shell.
func (r *docReader) follow(blocks []docBlock) {
	blocks = slices.DeleteFunc(slices.Clone(blocks), func(b docBlock) bool { return !b.isRun(r.t) })
	r.execute(r.root+"/checkout", r.env, "bash", "-c", r.localize.Replace(shellScript(blocks)))
}

// requireCompacts adds small files to sales.orders, and requires that work merges them and changes no row.
func (r *docReader) requireCompacts(work func()) {
	r.t.Helper()
	tbl, err := r.docs.directCatalog.LoadTable(r.t.Context(), table.Identifier{"sales", "orders"})
	require.NoError(r.t, err)
	tbl = tabletest.AppendFilesInOneCommit(r.t, tbl, 12, 3)
	rows := tabletest.Rows(r.t, tbl)

	work()

	require.NoError(r.t, tbl.Refresh(r.t.Context()))
	require.Len(r.t, tabletest.Files(r.t, tbl), 1)
	require.Equal(r.t, rows, tabletest.Rows(r.t, tbl))
}

// installed returns a file that the reader has installed. Its paths are under root.
func (r *docReader) installed(path string) string {
	content, err := os.ReadFile(r.root + path)
	require.NoError(r.t, err)
	return r.localize.Replace(strings.ReplaceAll(string(content), r.root, ""))
}

// capture returns the first group of a pattern that must match.
func (r *docReader) capture(pattern, text string) string {
	match := regexp.MustCompile(pattern).FindStringSubmatch(text)
	require.NotNil(r.t, match, pattern)
	return match[1]
}

// runCron runs each installed entry as cron would. Any output would be mailed as a failure.
func (r *docReader) runCron() {
	file := r.installed("/etc/cron.d/compactor")
	env := append([]string{"PATH=/usr/bin:/bin"}, regexp.MustCompile(`(?m)^[A-Z]+=.*`).FindAllString(file, -1)...)
	for _, entry := range regexp.MustCompile(`(?m)^\d+ (?:\S+ ){5}(.*)`).FindAllStringSubmatch(file, -1) {
		mail := r.execute("/", env, r.capture(`SHELL=(.*)`, file), "-c", entry[1])
		require.Empty(r.t, mail, r.installed("/syslog"))
	}
}

// runSchedulers runs the job of each scheduler, without the reader's home directory and variables.
func (r *docReader) runSchedulers() {
	secrets := r.root + "/etc/compactor/environment"
	runJob := func(dir, variables, command string) {
		r.execute(dir, []string{"PATH=" + r.root + "/usr/local/bin:" + os.Getenv("PATH")}, "bash", "-aec", ". "+variables+"\n"+command)
	}

	r.requireCompacts(r.runCron)
	r.requireCompacts(func() {
		for _, name := range []string{"compactor.service", "compactor-check.service"} {
			unit := r.installed("/etc/systemd/system/" + name)
			runJob(r.capture(`\nWorkingDirectory=(.*)`, unit), r.capture(`\nEnvironmentFile=(.*)`, unit), r.capture(`\nExecStart=(.*)`, unit))
		}
	})

	dag := r.localize.Replace(sectionBlock(r.t, schedulersPage, "Apache Airflow"))
	r.requireCompacts(func() { runJob(r.capture(`cwd="(.*)"`, dag), secrets, r.capture(`bash_command="(.*)",`, dag)) })

	if _, err := exec.LookPath("python3"); err != nil {
		r.t.Log("the Lambda handler is not run:", err)
		return
	}
	function := r.root + "/etc/compactor"
	require.NoError(r.t, os.Symlink(r.docs.bin, function+"/bin"))
	writeTextFile(r.t, function+"/lambda_function.py", sectionBlock(r.t, schedulersPage, lambdaSection))
	r.requireCompacts(func() {
		runJob(function, secrets, `python3 -c 'import types, lambda_function
lambda_function.lambda_handler({}, types.SimpleNamespace(memory_limit_in_mb="1024", get_remaining_time_in_millis=lambda: 900000))'`)
	})
}

// Only commands that manage users, services or a Kubernetes cluster may be hidden from a docReader.
func TestReaderPages_HideNoCommands(t *testing.T) {
	t.Parallel()
	for _, page := range readerPages() {
		prose := readPage(t, page)
		for _, b := range docBlocks(t, page) {
			prose = strings.Replace(prose, b.body, "", 1)
			switch b.lang {
			case "sh":
				if b.section == "Kubernetes" || b.section == "Helm" {
					assert.Regexp(t, `^((kubectl|helm|make image|docker push) (.*\\\n)*.*\n)+$`, b.body, b.position())
				} else if !b.isRun(t) {
					assert.Regexp(t, `^(sudo (useradd|install -d|systemctl|journalctl) .*\n)+$`, b.body, b.position())
				}
			default:
				assert.NotRegexp(t, `(?m)^\W*(compactor|sudo|make) `, b.body, b.position())
			}
		}

		for _, indented := range regexp.MustCompile("(?m)^(?: {4}|\t| +```).*").FindAllString(prose, -1) {
			assert.Contains(t, indented, " compactor: ", "%s: only output may be indented", page)
		}
	}
}
