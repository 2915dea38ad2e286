package config

import (
	"reflect"
	"strings"
	"sync"
)

// key defines a setting. Validation, environment variable names, "config show" and the reference
// documentation are all derived from these definitions.
type key struct {
	// name is the dotted name in the native format. It must match the path of the struct field,
	// ignoring case and underscores.
	name string
	// doc describes the setting in the reference documentation.
	doc string
	// def is the default in configuration syntax. defDoc describes a default that is not a constant.
	def, defDoc string
	// isList means that the value has elements separated by commas, which a file may also give as a YAML list.
	isList bool
	// enum lists the valid values.
	enum []string
	// unsupported maps recognized but unsupported values to the reason.
	unsupported map[string]string
	// low and high are inclusive bounds. lowReason is appended to the error for a value below low.
	low, high, lowReason string
	// zeroDoc, if set, allows 0 regardless of the bounds and describes its meaning.
	zeroDoc string
	// standardEnv lists conventional variables, such as AWS_REGION, in order of precedence. They are
	// ignored if useStandardEnv is set and returns false.
	standardEnv    []string
	useStandardEnv func(*Config) bool
	// properties lists the Iceberg table properties for the value in order of precedence. unit is
	// "ms" if they are in milliseconds.
	properties []string
	unit       string
	// operatorOnly means that no table property sets the key, because a table's owner is not trusted with it.
	operatorOnly bool
	// passwordAdvice tells the user where else a connection string's password can be set.
	passwordAdvice string
	// validate, if set, checks the syntax of a string value.
	validate func(string) error
}

// fileSuffix marks a key whose value is the path of a file that contains a secret.
const fileSuffix = "_file"

// field returns a pointer to the key's field in root, which is a *Config or, for a policy key, a
// *Policy or *TablePolicy. It allocates the storage section if that is nil.
func (k *key) field(root any) any { return fieldOf(root, k.name) }

// fieldOf returns a pointer to the field with the dotted name, or nil if there is none.
func fieldOf(root any, name string) any {
	v := reflect.ValueOf(root).Elem()
	for part := range strings.SplitSeq(strings.ReplaceAll(name, "_", ""), ".") {
		if v.Kind() == reflect.Pointer {
			if v.IsNil() {
				v.Set(reflect.New(v.Type().Elem()))
			}
			v = v.Elem()
		}
		v = v.FieldByNameFunc(func(field string) bool { return strings.EqualFold(field, part) })
		if !v.IsValid() {
			return nil
		}
	}
	return v.Addr().Interface()
}

// newValue returns a pointer to a zero value of the key's type.
func (k *key) newValue() any {
	if ptr := k.field(&Config{}); ptr != nil {
		return ptr
	}
	return k.field(&TablePolicy{})
}

// hasSection reports whether the key's section is present. Only storage sections can be absent.
func (c *Config) hasSection(k *key) bool {
	section := reflect.ValueOf(fieldOf(c, sectionOf(k.name))).Elem()
	return section.Kind() != reflect.Pointer || !section.IsNil()
}

// sectionOf returns the section of a dotted name, or "" for a top-level name.
func sectionOf(name string) string { return name[:max(0, strings.LastIndexByte(name, '.'))] }

// isSecret reports whether the value must be kept out of a native configuration file.
func (k *key) isSecret() bool {
	_, ok := k.newValue().(*Secret)
	return ok
}

// hasFileVariant reports whether the key has a _file variant.
func (k *key) hasFileVariant() bool {
	_, dsn := k.newValue().(*DSN)
	return dsn || k.isSecret()
}

// hasPassword reports whether raw is a connection string with a password. A value that fails
// k.validate is reported as a syntax error instead.
func (k *key) hasPassword(raw string) bool {
	return k.hasFileVariant() && DSN(raw).HasPassword() && (k.validate == nil || k.validate(raw) == nil)
}

func envName(name string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(name, ".", "_"))
}

func propertyName(name string) string {
	return "compactor." + strings.ReplaceAll(name, "_", "-")
}

// keyIndex caches the schema for lookups by name.
var keyIndex = sync.OnceValue(func() schema { return newSchema(allKeys()) })

// Default returns a human-readable description of the named key's default. The key must exist.
func Default(name string) string {
	k := keyIndex()[name]
	if len(k.properties) > 0 {
		return "the table's " + k.properties[0] + ", or " + k.def
	}
	return k.defaultText()
}

// AllowedValues returns the valid values of an enumerated or boolean key, and nil for other keys.
// The key must exist.
func AllowedValues(name string) []string {
	k := keyIndex()[name]
	if _, ok := k.newValue().(*bool); ok {
		return []string{"true", "false"}
	}
	return k.enum
}

func (k *key) defaultText() string {
	switch {
	case k.defDoc != "":
		return k.defDoc
	case k.def == "0" && k.zeroDoc != "":
		return k.zeroDoc
	}
	return k.def
}
