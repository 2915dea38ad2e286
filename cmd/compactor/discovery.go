package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/internal/catalog/sql"
	"compactor/internal/config"
)

// workingDirectory returns the directory in which the search for a configuration starts.
func workingDirectory() string {
	dir, err := os.Getwd()
	if err != nil {
		return "."
	}
	return dir
}

// logDiscovery says which configuration is in use, unless the user named it.
func (s *session) logDiscovery(c *cli.Context, d config.Discovery) {
	if len(d.Sources) == 0 || s.log.GetLevel() == zerolog.Disabled {
		return
	}

	log := s.log
	if _, levelSet := stringFlag(c, "log-level"); !levelSet && !boolFlag(c, "quiet") && isTerminal(s.env.stderr) {
		log = log.Level(zerolog.InfoLevel) // By default, a terminal shows only warnings.
	}
	log.Info().Msg("using " + d.String())
}

// withConfigSource adds to a connection error where the discovered settings can be corrected.
func (s *session) withConfigSource(err error) error {
	switch d := s.cfg.Discovery; {
	case d.PyIcebergCatalog != "" && !d.AcceptsAnyName && errors.Is(err, sql.ErrCatalogName):
		return fmt.Errorf("%w (using %s; if that configuration has no catalog of the name you need, rename this one first)", err, d)
	case len(d.Sources) > 0:
		return fmt.Errorf("%w (using %s)", err, d)
	}
	return err
}
