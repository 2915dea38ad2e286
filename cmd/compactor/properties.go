package main

import "compactor/internal/iceberg/property"

// warnAboutProperties logs the table properties that are invalid or not fully honored. It is called
// once per table, before the first step.
func (t target) warnAboutProperties() {
	log, props := t.session.log, t.table.Properties()
	if err := t.validateProperties(""); err != nil {
		log.Warn().Str("table", t.displayName).Err(err).Msg("invalid table properties; the steps that depend on them will fail")
	}
	if t.session.cfg.Disabled(t.name, props) {
		return
	}

	for _, warning := range property.Warnings(props) {
		log.Warn().Str("table", t.displayName).Str("property", warning.Key).Str("value", warning.Value).
			Str("effect", warning.Effect).Msg("table property is not fully supported")
	}
}

// shortenedRetention returns a note for each setting of a step that retains less than the table's owner chose.
func (t target) shortenedRetention(step string) []string {
	return t.session.cfg.ShortenedRetention(t.name, t.table.Properties(), step, t.policy)
}
