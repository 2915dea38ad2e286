package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// TestCompletion_Bash runs the generated completion script in a real bash.
func TestCompletion_Bash(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	config, _ := newEmbeddedCatalog(t, "sales.orders", "sales.items", `odd."a.b"`, "hr.people")
	bin := t.TempDir()
	writeTextFile(t, filepath.Join(bin, "compactor"), "#!/bin/bash\n"+runMainEnv+"=1 exec "+os.Args[0]+" \"$@\"\n")
	require.NoError(t, os.Chmod(filepath.Join(bin, "compactor"), 0o700))

	configFlag := " --config " + config + " "
	cases := []struct {
		line string
		want []string
	}{
		{"compactor comp", []string{"compact", "completion"}},
		{"compactor expire --max-d", []string{"--max-deletes", "--max-duration"}},
		{"compactor run --output ", []string{"text", "json"}},
		{"compactor run --output=j", []string{"json"}},
		{"compactor --claim-mode ba", []string{"bakery"}},
		{"compactor run" + configFlag + "sales.", []string{"sales.items", "sales.orders"}},
		{"compactor run" + configFlag + "sales.orders h", []string{"hr.people"}},
		{"compactor claim exec" + configFlag + "hr", []string{"hr.people"}},
		{"compactor inspect" + configFlag + "odd", []string{`odd.\"a.b\"`}},
		{"compactor inspect" + configFlag + `odd.\"a`, []string{`odd.\"a.b\"`}},
		{"compactor run --config /nowhere sales.", []string{}},
		{"compactor claim exec" + configFlag + "hr.people -- ca", []string{}},
		{"compactor run --max-deletes 3 --bogus --config " + config + " hr", []string{"hr.people"}},
		{"compactor run --catalog-uri http://" + unreachableAddr + " --warehouse w sales.", []string{}},
	}

	args := []string{"--norc", "--noprofile", "-c", `source <(compactor completion bash); complete -p compactor >/dev/null || exit 9
		for COMP_LINE; do [[ $COMP_LINE != *catalog-uri* ]] || export ` + completionTimeoutEnv + `=1s # The catalog is unreachable.
			COMP_POINT=${#COMP_LINE}; _compactor; echo "${COMPREPLY[@]}"; done`, "bash"}
	for _, c := range cases {
		args = append(args, c.line)
	}
	cmd := exec.Command("bash", args...)
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), completionTimeoutEnv+"=2m")
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)

	got := strings.Split(string(out), "\n")
	require.Len(t, got, len(cases)+1, "%s", out)
	for i, c := range cases {
		require.ElementsMatch(t, c.want, strings.Fields(got[i]), c.line)
	}
}

func TestCompletion_Scripts(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	f := &fixture{t: t, env: map[string]string{}}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		r := f.compactor("completion", shell)
		require.Equal(t, 0, r.code, r.stderr)
		require.Contains(t, r.stdout, completeCommand)

		if path, err := exec.LookPath(shell); err == nil {
			cmd := exec.Command(path, "-n")
			cmd.Stdin = strings.NewReader(r.stdout)
			out, err := cmd.CombinedOutput()
			require.NoError(t, err, "invalid %s syntax: %s", shell, out)
		}
	}

	for _, args := range []string{"completion", "completion tcsh", "completion bash zsh"} {
		r := f.compactor(strings.Fields(args)...)
		require.Equal(t, 2, r.code, args)
		require.Contains(t, r.stderr, "specify one shell: bash, zsh or fish")
	}
}
