package filter

import (
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestParse(t *testing.T) {
	p := iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "Day", Type: p.Date}, iceberg.NestedField{ID: 2, Name: "region", Type: p.String},
		iceberg.NestedField{ID: 3, Name: "ts", Type: p.TimestampTz}, iceberg.NestedField{ID: 4, Name: "plain", Type: p.Timestamp},
		iceberg.NestedField{ID: 5, Name: "n", Type: p.Int64}, iceberg.NestedField{ID: 6, Name: "größe €", Type: iceberg.DecimalTypeOf(9, 2)},
		iceberg.NestedField{ID: 7, Name: "s", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 8, Name: "f", Type: p.Bool}}}},
		iceberg.NestedField{ID: 9, Name: "day", Type: p.Int32}, iceberg.NestedField{ID: 10, Name: "a.B", Type: p.Binary},
		iceberg.NestedField{ID: 11, Name: "list", Type: &iceberg.ListType{ElementID: 12, Element: p.Int32}}, iceberg.NestedField{ID: 13, Name: "v", Type: iceberg.VariantType{}},
		iceberg.NestedField{ID: 14, Name: "null", Type: p.Int32},
		iceberg.NestedField{ID: 15, Name: "b", Type: p.Bool}, iceberg.NestedField{ID: 16, Name: "d", Type: p.Float64})

	now := time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)
	timestamp := func(input string) iceberg.Timestamp {
		v, err := time.Parse(time.RFC3339, input)
		require.NoError(t, err)
		return iceberg.Timestamp(v.UnixMicro())
	}
	day := iceberg.Date(time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC).Unix() / 86400)
	ref := func(name string) iceberg.Reference { return iceberg.Reference(name) }
	notNullAnd := func(name string, predicate iceberg.BooleanExpression) iceberg.BooleanExpression {
		return iceberg.NewAnd(iceberg.NotNull(ref(name)), predicate)
	}

	for input, want := range map[string]iceberg.BooleanExpression{
		`Day >= '2026-12-01' and region in ('eu','us')`: iceberg.NewAnd(notNullAnd("Day", iceberg.GreaterThanEqual(ref("Day"), day)), notNullAnd("region", iceberg.IsIn(ref("region"), "eu", "us"))),
		`ts >= now() - 3d`:                           notNullAnd("ts", iceberg.GreaterThanEqual(ref("ts"), timestamp("2026-12-14T12:00:00Z"))),
		`Day = current_date - 1w`:                    notNullAnd("Day", iceberg.EqualTo(ref("Day"), iceberg.Date(int32(now.Unix()/86400)-7))),
		`ts < TIMESTAMP '2026-12-01 01:00:00+01:00'`: notNullAnd("ts", iceberg.LessThan(ref("ts"), timestamp("2026-12-01T00:00:00Z"))),
		`plain <> "2026-12-01 10:30"`:                notNullAnd("plain", iceberg.NotEqualTo(ref("plain"), timestamp("2026-12-01T10:30:00Z"))),
		"n BETWEEN -5 AND 7 OR NOT (`größe €` < 2.5)": iceberg.NewOr(
			notNullAnd("n", iceberg.NewAnd(iceberg.GreaterThanEqual(ref("n"), int64(-5)), iceberg.LessThanEqual(ref("n"), int64(7)))),
			notNullAnd("größe €", iceberg.NewNot(iceberg.LessThan(ref("größe €"), iceberg.Decimal{Val: decimal128.FromU64(250), Scale: 2})))),
		`region is not null and region not like 'it''s%'`: iceberg.NewAnd(iceberg.NotNull(ref("region")), notNullAnd("region", iceberg.NewNot(iceberg.StartsWith(ref("region"), "it's")))),
		`S.F = true`:                            notNullAnd("s.f", iceberg.EqualTo(ref("s.f"), true)),
		`ts >= now()-3d`:                        notNullAnd("ts", iceberg.GreaterThanEqual(ref("ts"), timestamp("2026-12-14T12:00:00Z"))),
		`ts >= now() - INTERVAL 90 minutes`:     notNullAnd("ts", iceberg.GreaterThanEqual(ref("ts"), timestamp("2026-12-17T10:30:00Z"))),
		`day=-5 or n in(-1,+1)`:                 iceberg.NewOr(notNullAnd("day", iceberg.EqualTo(ref("day"), int32(-5))), notNullAnd("n", iceberg.IsIn(ref("n"), int64(-1), int64(1)))),
		"`A.b` = X'FF00' and `null` is null":    iceberg.NewAnd(notNullAnd("a.B", iceberg.EqualTo(ref("a.B"), []byte{0xff, 0})), iceberg.IsNull(ref("null"))),
		`region = 'it\'s\n' or region = 'a\\b'`: iceberg.NewOr(notNullAnd("region", iceberg.EqualTo(ref("region"), "it's\n")), notNullAnd("region", iceberg.EqualTo(ref("region"), `a\b`))),
		`not (n = 5 and not n is null)`:         iceberg.NewOr(notNullAnd("n", iceberg.NewNot(iceberg.EqualTo(ref("n"), int64(5)))), iceberg.IsNull(ref("n"))),
		`ts >= current_date`:                    notNullAnd("ts", iceberg.GreaterThanEqual(ref("ts"), timestamp("2026-12-17T00:00:00Z"))),
		// Literals that fall between two values of the column's type.
		"`größe €` > 1.555 and n < 1.5":         iceberg.NewAnd(notNullAnd("größe €", iceberg.GreaterThan(ref("größe €"), iceberg.Decimal{Val: decimal128.FromU64(155), Scale: 2})), notNullAnd("n", iceberg.LessThanEqual(ref("n"), int64(1)))),
		"n >= -1.5 and n <= -0.5":               iceberg.NewAnd(notNullAnd("n", iceberg.GreaterThan(ref("n"), int64(-2))), notNullAnd("n", iceberg.LessThanEqual(ref("n"), int64(-1)))),
		"n <> 1.5 or n in (1.5, 2e0, 3)":        iceberg.NewOr(iceberg.NotNull(ref("n")), notNullAnd("n", iceberg.IsIn(ref("n"), int64(2), int64(3)))),
		"not n in (1.5)":                        iceberg.NotNull(ref("n")),
		"Day < now() and Day >= now() - 1h":     iceberg.NewAnd(notNullAnd("Day", iceberg.LessThanEqual(ref("Day"), day+16)), notNullAnd("Day", iceberg.GreaterThan(ref("Day"), day+16))),
		"Day < timestamp '2026-12-01 10:00:00'": notNullAnd("Day", iceberg.LessThanEqual(ref("Day"), day)),
		"Day < '2026-12-01 10:00:00'":           notNullAnd("Day", iceberg.LessThan(ref("Day"), day)),
		// Dates are in UTC.
		"Day >= timestamp '2026-12-02 00:00:00+01:00'": notNullAnd("Day", iceberg.GreaterThan(ref("Day"), day)),
		"Day = timestamp '2026-12-01T01:00:00+01:00'":  notNullAnd("Day", iceberg.EqualTo(ref("Day"), day)),
		`n = 5 or n = 6 and region = ''`: iceberg.NewOr(notNullAnd("n", iceberg.EqualTo(ref("n"), int64(5))),
			iceberg.NewAnd(notNullAnd("n", iceberg.EqualTo(ref("n"), int64(6))), notNullAnd("region", iceberg.EqualTo(ref("region"), "")))),
		// A predicate on null is neither true nor false, except for <=>, IS and isnan.
		"b or n == 3":            iceberg.NewOr(notNullAnd("b", iceberg.EqualTo(ref("b"), true)), notNullAnd("n", iceberg.EqualTo(ref("n"), int64(3)))),
		"not b":                  notNullAnd("b", iceberg.NewNot(iceberg.EqualTo(ref("b"), true))),
		"b is not true":          iceberg.NewOr(iceberg.IsNull(ref("b")), notNullAnd("b", iceberg.NewNot(iceberg.EqualTo(ref("b"), true)))),
		"5 < n or 5 >= n":        iceberg.NewOr(notNullAnd("n", iceberg.GreaterThan(ref("n"), int64(5))), notNullAnd("n", iceberg.LessThanEqual(ref("n"), int64(5)))),
		"DATE '2026-12-01'<>Day": notNullAnd("Day", iceberg.NotEqualTo(ref("Day"), day)),
		"region <=> null":        iceberg.IsNull(ref("region")),
		"not null <=> region":    iceberg.NotNull(ref("region")),
		"not n <=> 5":            iceberg.NewOr(iceberg.IsNull(ref("n")), notNullAnd("n", iceberg.NewNot(iceberg.EqualTo(ref("n"), int64(5))))),
		"isnan(d)":               notNullAnd("d", iceberg.IsNaN(ref("d"))),
		"not isnan(d)":           iceberg.NewOr(iceberg.IsNull(ref("d")), notNullAnd("d", iceberg.NewNot(iceberg.IsNaN(ref("d"))))),
		"region in ('', null)":   notNullAnd("region", iceberg.EqualTo(ref("region"), "")),
		"region not in ('', null) or region = null or not null = n": iceberg.AlwaysFalse{},
	} {
		got, err := Parse(input, sc, now)
		if assert.NoError(t, err, input) {
			assert.True(t, want.Equals(got), "%s: got %s, want %s", input, got, want)
		}
	}

	for input, want := range map[string]string{
		``:                               "character 1: the condition is incomplete: compare columns with values",
		`n = `:                           "character 5: the condition is incomplete",
		`n = 5 and and n = 6`:            `character 11: unexpected "and n = 6"`,
		`region = 'eu`:                   "character 10: ",
		`n = 5; drop table x`:            "character 6: ",
		`nosuch = 5`:                     "character 1: the table has no column nosuch",
		`region = 'a' or n = 'b'`:        `character 21: "b" is not a valid long`,
		`ts > 'yesterday'`:               `character 6: "yesterday" is not a valid timestamp`,
		`n > now()`:                      `character 5: "2026-12-17T12:00:00" is not a valid long`,
		`Day > timestamp '2026-12'`:      `character 7: "2026-12" is not a valid timestamp`,
		`region > now()`:                 "character 10: cannot compare a timestamp with a column of type string",
		`region like '%x'`:               "character 13: LIKE requires",
		`region like '50\%%'`:            "character 13: LIKE requires",
		`DAY = 5`:                        "character 1: column name DAY is ambiguous: it may be Day or day",
		`s is null`:                      "character 1: data files have no bounds for column s, which has type struct",
		`n = 1 or v is not null`:         "character 10: data files have no bounds for column v",
		`list.element = 1`:               "character 1: data files have no bounds for column list.element, which is in a list or map",
		`ts > now() - 3 d`:               `character 14: unexpected "3 d"`,
		`n or b`:                         "character 1: column n has type long, where boolean is needed",
		`isnan(region)`:                  "character 7: column region has type string, where float or double is needed",
		`n between null and 5`:           "character 11: NULL is not allowed with BETWEEN",
		`upper(region) = 'EU'`:           `character 6: unexpected "(region) = 'EU'"`,
		`ts > now() - INTERVAL 3 MONTHS`: `character 6: "3MONTHS" is not a valid interval`,
	} {
		_, err := Parse(input, sc, now)
		assert.ErrorContains(t, err, want, input)
	}
}
