package config

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestLoad_WarnsAboutUnknownVariables(t *testing.T) {
	all := map[string]string{
		"COMPACTOR_CLAIM_MOD": "none", "COMPACTOR_CATALOG_TOKEN_FILES": "/x", "COMPACTOR_ZZZZZZZZZZZZ": "1", "COMPACTOR_CLAIM_POOLR": "",
		"COMPACTOR_TEMP_SIZE":  "1GiB",
		"COMPACTOR_CLAIM_MODE": "file", "COMPACTOR_CONFIG": "c.yaml", "COMPACTOR_SERVICE_HOST": "10.0.0.1", "COMPACTOR_PORT_80_TCP": "x", "HOME": "/",
	}
	s := yamlSource(minimalYAML)
	s.Env = fakeEnv(all)
	assert.Empty(t, mustLoad(t, s).Warnings, "unknown variables are detected only through Environ")

	for name := range all {
		s.Environ = append(s.Environ, name)
	}
	s.Environ = append(s.Environ, "COMPACTOR_HUSH=hush")
	assert.Equal(t, []string{
		"environment COMPACTOR_CATALOG_TOKEN_FILES: unknown variable is ignored; did you mean COMPACTOR_CATALOG_TOKEN_FILE?",
		"environment COMPACTOR_CLAIM_MOD: unknown variable is ignored; did you mean COMPACTOR_CLAIM_MODE?",
		"environment COMPACTOR_ZZZZZZZZZZZZ: unknown variable is ignored",
	}, mustLoad(t, s).Warnings)
}

func TestLoad_RejectsUnknownPolicyVariable(t *testing.T) {
	t.Parallel()
	_, err := machine{env: stringMap{"COMPACTOR_CATALOG_URI": "http://h", "COMPACTOR_DEFAULTS_EXPIRE_OLDERTHAN": "90d"}}.load()
	assert.ErrorContains(t, err, "COMPACTOR_DEFAULTS_EXPIRE_OLDERTHAN: unknown variable; did you mean COMPACTOR_DEFAULTS_EXPIRE_OLDER_THAN?")
}
