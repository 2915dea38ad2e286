package config

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"compactor/internal/textfmt"
)

func parseInto(ptr any, raw string) error {
	var err error
	switch p := ptr.(type) {
	case *bool:
		*p, err = parseBool(raw)
	case **bool:
		*p = new(bool)
		**p, err = parseBool(raw)
	case *int:
		*p, err = parseInt(raw)
	case *float64:
		*p, err = ParseRatio(raw)
	case *Size:
		*p, err = ParseSize(raw)
	case *Duration:
		*p, err = ParseDuration(raw)
	case *Retention:
		*p, err = parseRetention(raw)
	case *Properties:
		*p, err = parseProperties(raw)
	default:
		reflect.ValueOf(ptr).Elem().SetString(raw)
	}
	return err
}

func parseBool(raw string) (bool, error) {
	switch strings.ToLower(strings.TrimSpace(raw)) {
	case "true":
		return true, nil
	case "false":
		return false, nil
	}
	return false, fmt.Errorf("%q is neither true nor false", raw)
}

func parseInt(raw string) (int, error) {
	n, err := strconv.Atoi(strings.TrimSpace(raw))
	if err != nil {
		return 0, fmt.Errorf("%q is not a whole number", raw)
	}
	return n, nil
}

// ParseRatio parses a fraction or a percentage, such as 0.3 or 30%.
func ParseRatio(raw string) (float64, error) {
	number, percent := strings.CutSuffix(strings.TrimSpace(raw), "%")
	f, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if err != nil || f != f {
		return 0, fmt.Errorf("%q is not a ratio: use a value such as 0.3 or 30%%", raw)
	}
	if percent {
		f /= 100
	}
	return f, nil
}

// parseProperties parses comma-separated name=value pairs, as used in environment variables.
func parseProperties(raw string) (Properties, error) {
	out := Properties{}
	for _, pair := range textfmt.SplitList(raw) {
		name, value, found := strings.Cut(pair, "=")
		name = strings.TrimSpace(name)
		if !found || name == "" {
			return nil, errors.New("properties are name=value pairs separated by commas")
		}
		out[name] = strings.TrimSpace(value)
	}
	return out, nil
}

// formatValue formats *ptr with secrets redacted.
func formatValue(ptr any) string {
	v := reflect.Indirect(reflect.ValueOf(ptr).Elem())
	if !v.IsValid() {
		return ""
	}
	return fmt.Sprint(v.Interface())
}

// asNumber returns *ptr as a float64 and reports whether it is numeric.
func asNumber(ptr any) (n float64, ok bool) {
	v := reflect.ValueOf(ptr).Elem()
	switch {
	case v.CanInt():
		return float64(v.Int()), true
	case v.CanFloat():
		return v.Float(), true
	}
	return 0, false
}
