package formal

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

const (
	// maxDepth limits the search depth. Known searches stay below 1000 steps, and a search that
	// reaches the limit is incomplete.
	maxDepth = "100000"
	// memoryMiB bounds one search; a search that needs more is incomplete.
	memoryMiB = "8000"
	// cpuLimit limits the CPU time of one search.
	cpuLimit = 2 * time.Minute
	// longFactor multiplies cpuLimit for configurations tagged [long].
	longFactor = 10
	// wallFactor converts the CPU limit to a wall-clock timeout that allows for a busy machine.
	wallFactor = 20
)

// method specifies how to translate the model, compile the verifier and run it.
// Properties with the same method share one verifier.
type method struct {
	Name      string
	Translate []string // Extra spin flags.
	Compile   []string // Extra gcc flags.
	Run       []string // Verifier arguments.
	Violation string   // Prefix of the verifier's message for a violation.
}

// methodFor returns the search method for a model's property.
//
// Safety properties are checked in every state. Progress in the claims model is an LTL formula,
// checked by searching for fair cycles. The partition model is too large for that, so its progress
// is checked in terminal states, and RunsEnd verifies that every run reaches such a state.
func methodFor(model, property string) method {
	progress := strings.HasSuffix(property, "Progress")
	switch {
	case property == "RunsEnd":
		return method{"cycles", []string{"-DEND_RunsEnd"}, []string{"-DNP", "-DNOFAIR"}, []string{"-E", "-l"}, "non-progress cycle"}
	case progress && model == "partition":
		return method{"end " + property, []string{"-DEND_" + property}, []string{"-DSAFETY", "-DNOFAIR"}, []string{"-E"}, "assertion violated ((("}
	case progress:
		// NFAIR raises the number of processes that the fairness algorithm can track.
		return method{"fair", nil, []string{"-DNFAIR=4"}, []string{"-a", "-f", "-N", property}, "acceptance cycle"}
	default:
		return method{"states", nil, []string{"-DSAFETY", "-DNOFAIR"}, []string{"-N", property}, "assertion violated  !( !("}
	}
}

// searchResult is the outcome of one search.
type searchResult struct {
	Verdict verdict // Empty if the search was inconclusive; see Problem.
	Problem string
	States  float64
	Depth   int
	Seconds float64 // CPU time, excluding compilation.
}

// search checks one property. verifierDirs caches the configuration's compiled verifiers by method
// name. An exceeded limit is reported in the result's Problem field.
func search(t *testing.T, c configuration, property string, verifierDirs map[string]string) searchResult {
	t.Helper()
	m := methodFor(c.Model, property)
	if verifierDirs[m.Name] == "" {
		verifierDirs[m.Name] = build(t, c, m)
	}

	timeLimit := cpuLimit
	if c.Tag == "long" {
		timeLimit *= longFactor
	}
	ctx, cancel := context.WithTimeout(t.Context(), wallFactor*timeLimit)
	defer cancel()

	out, used, err := execute(ctx, verifierDirs[m.Name], "./verifier", append([]string{"-m" + maxDepth}, m.Run...)...)
	result := parseOutput(out, m, strings.HasPrefix(property, "Probe"))
	result.Seconds = used.Seconds()
	switch {
	case ctx.Err() != nil || used > timeLimit:
		result.Verdict, result.Problem = "", fmt.Sprintf("took longer than %s", timeLimit)
	case err != nil && result.Problem == "":
		result.Verdict, result.Problem = "", err.Error()
	}
	return result
}

// build translates the model and compiles its verifier in a new directory, which it returns.
func build(t *testing.T, c configuration, m method) string {
	t.Helper()
	dir := t.TempDir()
	model, err := filepath.Abs(c.Model + ".pml")
	require.NoError(t, err)
	out, _, err := execute(t.Context(), dir, "spin", slices.Concat([]string{"-a"}, c.Switches, m.Translate, []string{model})...)
	require.NoError(t, err, "%s", out)

	// Optimizing beyond -O1 takes longer than most verifiers run. -w silences generated code.
	compile := slices.Concat([]string{"-O1", "-w", "-DMEMLIM=" + memoryMiB, "-o", "verifier"}, m.Compile, []string{"pan.c"})
	out, _, err = execute(t.Context(), dir, "gcc", compile...)
	require.NoError(t, err, "%s", out)
	return dir
}

// execute runs a command in dir and returns its combined output and CPU time.
func execute(ctx context.Context, dir, name string, args ...string) (out string, used time.Duration, err error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	raw, err := cmd.CombinedOutput()
	if cmd.ProcessState != nil {
		used = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	return string(raw), used, err
}

var (
	errorsLine = regexp.MustCompile(`depth reached (\d+), errors: (\d+)`)
	statesLine = regexp.MustCompile(`(?m)^\s*([0-9.e+]+) states, stored`)
	firstError = regexp.MustCompile(`(?m)^pan:1: (.*)$`)
	incomplete = regexp.MustCompile(`max search depth too small|out of memory|memory bound|MEMLIM|resizing hashtable failed|hash.compact|bit statespace search\s+\+`)
)

// parseOutput interprets a verifier's output. An error counts as a violation only if it matches
// m.Violation, because a failed internal assertion or bad index is a bug in the model. An incomplete
// search is inconclusive unless it found a violation.
func parseOutput(out string, m method, probe bool) (result searchResult) {
	counts, states := errorsLine.FindStringSubmatch(out), statesLine.FindStringSubmatch(out)
	if counts == nil || states == nil {
		result.Problem = "no result: " + lastLine(out)
		return result
	}

	result.Depth, _ = strconv.Atoi(counts[1])
	result.States, _ = strconv.ParseFloat(states[1], 64)
	message := "unknown error"
	if first := firstError.FindStringSubmatch(out); first != nil {
		message = first[1]
	}

	limitHit := incomplete.FindString(out)
	switch {
	case counts[2] != "0" && !strings.HasPrefix(message, m.Violation):
		result.Problem = "unexpected: " + lastLine(message)
	case counts[2] != "0" && probe:
		result.Verdict = reached
	case counts[2] != "0":
		result.Verdict = violated
	case limitHit != "":
		result.Problem = "not exhaustive: " + limitHit
	case strings.Contains(out, "Search not completed"):
		result.Problem = "not exhaustive: search not completed"
	default:
		result.Verdict = holds
	}
	return result
}

// lastLine returns the last line of s, truncated if it is long.
func lastLine(s string) string {
	const maxLen = 100
	s = strings.TrimSpace(s)
	s = s[strings.LastIndexByte(s, '\n')+1:]
	if len(s) > maxLen {
		return fmt.Sprintf("%s… (%d bytes)", s[:maxLen], len(s))
	}
	return s
}

const sampleSummary = "State-vector 144 byte, depth reached 107, errors: %\n    26082 states, stored\n"

func TestSearch_Verdicts(t *testing.T) {
	testenv.Integration(t)
	c, verifierDirs := configuration{Model: "claims", Switches: []string{"-DPARENT=BEFORE_CLAIM"}}, map[string]string{}
	require.Equal(t, violated, search(t, c, "NoCatalogConflict", verifierDirs).Verdict)
	require.Equal(t, holds, search(t, c, "RollbackNoSnapshot", verifierDirs).Verdict)
}

func TestParseOutput(t *testing.T) {
	clean := strings.Replace(sampleSummary, "%", "0", 1)
	broken := strings.Replace(sampleSummary, "%", "1", 1)
	states := methodFor("claims", "NoCatalogConflict")
	fair := methodFor("claims", "EventualProgress")

	for name, c := range map[string]struct {
		out     string
		method  method
		probe   bool
		want    verdict
		problem string
	}{
		"clean":             {out: clean, method: states, want: holds},
		"violated":          {out: "pan:1: assertion violated  !( !(x)) (at depth 9)\n" + broken, method: states, want: violated},
		"probe":             {out: "pan:1: assertion violated  !( !(x)) (at depth 9)\n" + broken, method: states, probe: true, want: reached},
		"unfair":            {out: "pan:1: acceptance cycle (at depth 94)\n" + broken, method: fair, want: violated},
		"another assertion": {out: "pan:1: assertion violated (rows[n]<3) (at depth 9)\n" + broken, method: states, problem: "unexpected: assertion violated (rows[n]<3) (at depth 9)"},
		"index":             {out: "pan:1: indexing ticket[9] (at depth 9)\n" + broken, method: states, problem: "unexpected: indexing ticket[9] (at depth 9)"},
		"too deep":          {out: "error: max search depth too small\n" + clean, method: states, problem: "not exhaustive: max search depth too small"},
		"out of memory":     {out: "pan: reached -DMEMLIM bound\n" + clean, method: states, problem: "not exhaustive: MEMLIM"},
		"cut short":         {out: "Warning: Search not completed\n" + clean, method: states, problem: "not exhaustive: search not completed"},
		"silent":            {out: "killed\n", method: states, problem: "no result: killed"},
	} {
		t.Run(name, func(t *testing.T) {
			result := parseOutput(c.out, c.method, c.probe)
			if result.Verdict != c.want || result.Problem != c.problem {
				t.Errorf("got %q %q, want %q %q", result.Verdict, result.Problem, c.want, c.problem)
			}
			if c.want != "" && (result.States != 26082 || result.Depth != 107) {
				t.Errorf("got %v states, depth %d", result.States, result.Depth)
			}
		})
	}
}
