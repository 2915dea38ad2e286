package config

import (
	"maps"
	"math"
	"reflect"
)

// ExplicitZero sets a key to 0 in an options struct, where 0 leaves the key unchanged. No mistake in
// arithmetic is likely to produce it.
const ExplicitZero = math.MinInt32

// WithOptions returns a copy of c to which the options of the Go API are applied, with the precedence and
// the validation of flags. Each option is a struct. A field with a tag such as `key:"claim.timeout"` sets
// that key, unless the field is zero. The error is a Violations.
func (c *Config) WithOptions(options ...any) (*Config, error) {
	out := *c
	out.origins = maps.Clone(c.origins)

	var invalid Violations
	changed := false
	for _, option := range options {
		fields := reflect.Indirect(reflect.ValueOf(option))
		for field, value := range fields.Fields() {
			name, hasKey := field.Tag.Lookup("key")
			if !hasKey || value.IsZero() {
				continue
			}
			changed = true
			out.origins[name] = Origin{Kind: FromFlag, Name: fields.Type().Name() + "." + field.Name, isOption: true}

			setting := reflect.ValueOf(fieldOf(&out, name)).Elem()
			switch {
			case value.CanInt() && value.Int() == ExplicitZero:
				setting.SetZero()
			case value.CanInt() && value.Int() < 0:
				out.addViolation(&invalid, name, "%v is negative", value)
			default:
				setting.Set(reflect.Indirect(value).Convert(setting.Type()))
			}
		}
	}
	if !changed {
		return &out, nil
	}

	out.Defaults.Compact.reconcileLayoutOverrides(out.origins, "defaults.")
	return &out, append(invalid, out.validate()...).orNil()
}

// FlagOf returns the flag or option that has set a key, such as "--where", and its value. Both are empty if
// the key has another origin.
func (c *Config) FlagOf(name string) (flag, value string) {
	if c.origins[name].Kind != FromFlag {
		return "", ""
	}
	return c.origins[name].flagName(), formatValue(fieldOf(c, name))
}
