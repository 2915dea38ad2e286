package claim

import (
	"context"
)

// Open validates cfg and returns a Claimer. In the PostgreSQL modes it connects to check TLS,
// authentication and grants, and to detect a standby or pooler. It acquires no claim and leaves no
// connection open.
//
// It returns a *SetupError if an operator must act. Any other error means that PostgreSQL was unreachable, a query
// failed or ctx was canceled, and a retry may succeed.
func Open(ctx context.Context, cfg Config) (Claimer, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}

	openers := map[Mode]func(context.Context, Config) (Claimer, error){
		ModeFile:      openFile,
		ModeNone:      openNone,
		ModeAdvisory:  openAdvisory,
		ModeColdFront: openColdFront,
		ModeAuto:      openAuto,
		ModeBakery:    openBakery,
	}
	c, err := openers[cfg.Mode](ctx, cfg)
	if err != nil {
		return nil, err
	}
	if mode := c.Mode(); mode != ModeColdFront && mode != ModeNone { // A ColdFront key has no realm to differ in.
		c = uuidClaimer{c}
	}
	return validatingClaimer{c}, nil
}

// openAuto returns the Claimer for the mode that is installed in the database, or for ModeAdvisory on plain PostgreSQL.
// Writers that chose differently would not exclude each other. The choice therefore depends only on what every role can
// see, and an unusable installation is an error rather than a reason to fall back.
func openAuto(ctx context.Context, cfg Config) (Claimer, error) {
	server, info, err := probeServer(ctx, cfg)
	if err != nil {
		return nil, err
	}

	switch {
	case info.hasColdFront && info.hasBakery:
		return nil, &SetupError{
			What:   "both ColdFront and the bakery schema are installed",
			Where:  server.address,
			Advice: "set claim.mode to the mode that the other writers use: coldfront or bakery",
		}
	case info.hasColdFront:
		cfg.Mode = ModeColdFront
		return openColdFront(ctx, cfg)
	case info.hasBakery:
		cfg.Mode = ModeBakery
		return openBakery(ctx, cfg)
	case info.hasColdFrontSchema:
		return nil, &SetupError{
			What:   "schema coldfront exists but has no claim function",
			Where:  server.address,
			Advice: "install or upgrade the ColdFront extension, or set claim.mode to the mode that the other writers use",
		}
	case info.hasSpock:
		return nil, &SetupError{
			What:   "an advisory lock would not exclude writers on other Spock nodes",
			Where:  server.address,
			Advice: "install ColdFront or the bakery, or set claim.mode to advisory if all writers use this node",
		}
	}

	// Nothing is installed here. Rule out that the DSN merely names the wrong database.
	if err := server.checkNoOtherLock(ctx); err != nil {
		return nil, err
	}
	return openAdvisory(ctx, cfg)
}
