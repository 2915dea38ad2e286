package config

import "fmt"

// OriginKind identifies the source of a value. Larger values take precedence, except that a table
// property overrides the file's defaults section.
type OriginKind int

// The sources of values.
const (
	FromDefault OriginKind = iota
	FromTableProperty
	FromServer
	FromFile
	FromEnvironment
	FromFlag
)

// Origin describes where a value came from.
type Origin struct {
	Kind OriginKind
	// Name is the flag, variable, table property, server setting, or key as written in the file. For a default, it
	// may explain how the value was derived.
	Name string
	// Path and Line give the position in the file.
	Path string
	Line int

	isOption bool // a value of kind FromFlag comes from the Go API, and Name is its field
}

// flagName returns the name of a flag or option as its user writes it.
func (o Origin) flagName() string {
	if o.isOption {
		return o.Name
	}
	return "--" + o.Name
}

// Setting returns the flag, variable or table property as its user writes it, or the position in the file. It returns ""
// for a default.
func (o Origin) Setting() string {
	switch o.Kind {
	case FromDefault:
		return ""
	case FromFlag:
		return o.flagName()
	case FromEnvironment, FromTableProperty:
		return o.Name
	default:
		return o.String()
	}
}

// String returns a description such as "flag --claim-mode", "environment COMPACTOR_CLAIM_MODE",
// "file compactor.yaml:12", "table property gc.enabled" or "default".
func (o Origin) String() string {
	switch o.Kind {
	case FromFlag:
		if o.isOption {
			return o.Name
		}
		return "flag " + o.flagName()
	case FromEnvironment:
		return "environment " + o.Name
	case FromFile:
		return fmt.Sprintf("file %s:%d", o.Path, o.Line)
	case FromServer:
		if o.Name == "" {
			return "implied by ColdFront"
		}
		return "server " + o.Name
	case FromTableProperty:
		return "table property " + o.Name
	default:
		if o.Name != "" {
			return "default, " + o.Name
		}
		return "default"
	}
}

// MarshalText returns the result of String.
func (o Origin) MarshalText() ([]byte, error) { return []byte(o.String()), nil }
