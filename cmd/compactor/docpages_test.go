package main

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

const repoRoot = "../.."

// docBlock is a fenced code block in a Markdown page.
type docBlock struct {
	page, lang, annotation, body string
	section                      string // the preceding heading
	line                         int
}

func (b docBlock) position() string { return fmt.Sprintf("%s:%d", b.page, b.line) }

// docPages returns the paths of all documentation pages, relative to the repository root.
func docPages(t *testing.T) []string {
	t.Helper()
	var out []string
	for _, glob := range []string{"*.md", "docs/*.md", "docs/*/*.md", "configs/*/*.md"} {
		found, err := filepath.Glob(filepath.Join(repoRoot, glob))
		require.NoError(t, err)
		for _, path := range found {
			page, err := filepath.Rel(repoRoot, path)
			require.NoError(t, err)
			out = append(out, page)
		}
	}
	return out
}

func readPage(t *testing.T, page string) string {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join(repoRoot, page))
	require.NoError(t, err)
	return string(raw)
}

// docBlocks returns the fenced code blocks of a page, in order.
func docBlocks(t *testing.T, page string) []docBlock {
	t.Helper()
	var out []docBlock
	var open *docBlock
	section := ""
	n := 0
	for line := range strings.Lines(readPage(t, page)) {
		n++
		fence, isFence := strings.CutPrefix(strings.TrimRight(line, "\n"), "```")
		switch {
		case isFence && open == nil:
			lang, annotation, _ := strings.Cut(fence, " ")
			open = &docBlock{page: page, lang: lang, annotation: annotation, section: section, line: n}
		case isFence:
			out, open = append(out, *open), nil
		case open != nil:
			open.body += line
		case strings.HasPrefix(line, "#"):
			section = strings.Trim(line, "# \n")
		}
	}

	require.Nil(t, open, "%s: unterminated code block", page)
	return out
}

// skipReason returns the reason in a block's not-run annotation, or "" if the block should run.
func (b docBlock) skipReason(t *testing.T) string {
	t.Helper()
	if b.annotation == "" {
		return ""
	}

	reason, ok := strings.CutPrefix(b.annotation, "not-run: ")
	require.True(t, ok && reason != "", "%s: the info string must be `sh` or `sh not-run: REASON`", b.position())
	return reason
}

// isRun reports whether the tests run the block in a shell.
func (b docBlock) isRun(t *testing.T) bool {
	t.Helper()
	return b.lang == "sh" && b.skipReason(t) == ""
}

// Every code block must use a known language, and YAML and JSON blocks must parse.
func TestDocBlocks(t *testing.T) {
	t.Parallel()
	for _, page := range docPages(t) {
		for _, b := range docBlocks(t, page) {
			switch b.lang {
			case "sh":
				if reason := b.skipReason(t); reason != "" {
					t.Logf("%s is not run: %s", b.position(), reason)
				}
			case "python":
				// See TestPyIceberg_WatermarkJob, TestDuckDB_UpdateNeedsTheClaim, TestPyIceberg_WritesBesideACompaction and TestPyIceberg_ReadsExpiredSnapshots.
				isTested := slices.Contains([]string{lambdaSection, "Your own jobs", "Use a PostgreSQL client", "Writers that replace files", "Read expired snapshots after a write"}, b.section)
				require.True(t, isTested || b.skipReason(t) != "", "%s: no test runs this block; add `not-run: REASON`", b.position())
			case "go":
				examples, err := os.ReadFile("../../pkg/maintenance/example_test.go")
				require.NoError(t, err)
				require.Contains(t, string(examples), b.body, "%s: nothing compiles this block", b.position())
			case "yaml":
				var doc map[string]any
				require.NoError(t, yaml.Unmarshal([]byte(b.body), &doc), b.position())
			case "json":
				require.True(t, json.Valid([]byte(b.body)), b.position())
			case "sql", "text", "mermaid":
			default:
				t.Errorf("%s: unsupported code block language %q; use sh, go, python, yaml, json, sql, mermaid or text", b.position(), b.lang)
			}
		}
	}
}

// Every relative link must point to an existing file, and every anchor to an existing heading.
func TestDocLinks(t *testing.T) {
	t.Parallel()
	link := regexp.MustCompile(`\]\(([^)\s]+)\)`)
	links := 0
	for _, page := range docPages(t) {
		for _, m := range link.FindAllStringSubmatch(readPage(t, page), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}

			links++
			path, anchor, _ := strings.Cut(m[1], "#")
			target := page
			if path != "" {
				target = filepath.Join(filepath.Dir(page), path)
			}

			_, err := os.Stat(filepath.Join(repoRoot, target))
			require.NoError(t, err, "%s links to %s", page, m[1])
			if anchor != "" {
				require.Contains(t, anchors(readPage(t, target)), anchor, "%s links to %s", page, m[1])
			}
		}
	}

	require.Greater(t, links, 50)
}

// A page may shorten the path of a source file to its last elements. An uppercase word is a placeholder.
func TestDocLinks_SourcePaths(t *testing.T) {
	t.Parallel()
	directories := []string{"cmd", "configs", "docs", "formal", "internal", "pkg", "scripts"}
	var files strings.Builder
	for _, dir := range directories {
		require.NoError(t, filepath.WalkDir(filepath.Join(repoRoot, dir), func(path string, _ fs.DirEntry, err error) error {
			files.WriteString(path + "\n")
			return err
		}))
	}

	word := regexp.MustCompile(`[\w./*:$-]+`)
	source := regexp.MustCompile(`^(` + strings.Join(directories, "|") + `)/|\w\.(go|tla)$`)
	wildcard := regexp.MustCompile(`\\\*|\b[A-Z]{4,}\b`)
	for _, page := range slices.DeleteFunc(docPages(t), func(page string) bool { return page == "CHANGELOG.md" }) {
		for _, path := range word.FindAllString(readPage(t, page), -1) {
			path = strings.Trim(path, "./:")
			if source.MatchString(path) && !strings.Contains(path, "://") {
				pattern := regexp.MustCompile("/" + wildcard.ReplaceAllString(regexp.QuoteMeta(path), `[^/\n]*`) + "\n")
				assert.True(t, pattern.MatchString(files.String()), "%s names %s, which does not exist", page, path)
			}
		}
	}
}

// anchors returns the anchors that GitHub generates for a page's headings.
func anchors(markdown string) []string {
	var out []string
	for line := range strings.Lines(markdown) {
		title := strings.TrimLeft(line, "#")
		if title == line || !strings.HasPrefix(title, " ") {
			continue
		}

		out = append(out, strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case unicode.IsLetter(r), unicode.IsDigit(r), r == '-', r == '_':
				return unicode.ToLower(r)
			}
			return -1
		}, strings.TrimSpace(title)))
	}
	return out
}

// The README must link to every page under docs/, except for the ADRs.
func TestDocIndex_ListsEveryPage(t *testing.T) {
	t.Parallel()
	index := readPage(t, "README.md")
	for _, page := range docPages(t) {
		name, ok := strings.CutPrefix(page, "docs/")
		if !ok || strings.HasPrefix(name, "adr/") {
			continue
		}
		require.Contains(t, index, "("+page+")")
	}
}
