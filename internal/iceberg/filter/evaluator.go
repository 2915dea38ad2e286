package filter

import (
	"fmt"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/scalar"
)

// Evaluator decides from metadata whether manifests and files may hold rows that match a condition, as in
// "Scan Planning" of the Iceberg specification. iceberg-go does not export its evaluators, and they cannot read
// bounds that predate a type promotion. An Evaluator is safe for concurrent use.
type Evaluator struct {
	specs      manifest.Specs
	columns    test
	partitions map[int32]test // by ID, only for supported specs
}

// test reports whether rows within the ranges may match a condition.
type test func(ranges) bool

// NewEvaluator binds a condition to the current schema of meta, and projects it onto each partition spec.
func NewEvaluator(meta table.Metadata, where iceberg.BooleanExpression) (*Evaluator, error) {
	where, err := iceberg.RewriteNotExpr(where)
	if err != nil {
		return nil, fmt.Errorf("negate condition: %w", err)
	}
	schema := meta.CurrentSchema()
	e := &Evaluator{specs: manifest.NewSpecs(meta), partitions: map[int32]test{}}
	if e.columns, err = compile(schema, where, testField); err != nil {
		return nil, err
	}

	for id, spec := range e.specs {
		if e.specs.UnwritableReason(id) != "" {
			continue
		}
		project := func(p iceberg.BoundPredicate) test { return testPartition(spec.PartitionSpec, p) }
		if e.partitions[int32(id)], err = compile(schema, where, project); err != nil {
			return nil, err
		}
	}
	return e, nil
}

// AdmitsManifest reports whether the partition summaries of m admit matching rows.
func (e *Evaluator) AdmitsManifest(m iceberg.ManifestFile) bool {
	admits, isSupported := e.partitions[m.PartitionSpecID()]
	return !isSupported || admits(summaryRanges(m, e.specs[int(m.PartitionSpecID())].PartitionSpec))
}

// admitsFile reports whether a data file may have matching rows, or a delete file may be in their partition.
func (e *Evaluator) admitsFile(df iceberg.DataFile) bool {
	if admits, isSupported := e.partitions[df.SpecID()]; isSupported && !admits(partitionRanges(df)) {
		return false
	}
	return df.ContentType() != iceberg.EntryContentData || (df.Count() != 0 && e.columns(columnRanges(df)))
}

// testField tests a predicate against the range of its own field.
func testField(p iceberg.BoundPredicate) test {
	var operands []any
	switch p := p.(type) {
	case iceberg.BoundLiteralPredicate:
		operands = append(operands, scalar.Normalize(p.Literal().Any()))
	case iceberg.BoundSetPredicate:
		for _, literal := range p.Literals().Members() {
			operands = append(operands, scalar.Normalize(literal.Any()))
		}
	}
	field := p.Ref().Field()
	return func(of ranges) bool { return of(field.ID, field.Type).admits(p.Op(), operands) }
}

// testPartition tests a predicate against the partition fields that are derived from its column. A field onto
// which the predicate cannot be projected rules nothing out.
func testPartition(spec iceberg.PartitionSpec, p iceberg.BoundPredicate) test {
	const name = "partition"
	column := p.Ref().Field()

	all := always
	for _, f := range spec.FieldsBySourceID(column.ID) {
		projected, err := f.Transform.Project(name, p)
		if err != nil || projected == nil {
			continue
		}
		schema := iceberg.NewSchema(0, iceberg.NestedField{ID: f.FieldID, Name: name, Type: f.Transform.ResultType(column.Type)})
		if next, err := compile(schema, projected, testField); err == nil {
			all = both(all, next)
		}
	}
	return all
}

// compile turns an expression without NOT into a test.
func compile(schema *iceberg.Schema, expr iceberg.BooleanExpression, predicates compiler) (test, error) {
	bound, err := iceberg.BindExpr(schema, expr, true)
	if err != nil {
		return nil, fmt.Errorf("bind condition: %w", err)
	}
	compiled, err := iceberg.VisitExpr[test](bound, predicates)
	if err != nil {
		return nil, fmt.Errorf("compile condition: %w", err)
	}
	return compiled, nil
}

// compiler turns a predicate into a test. Its methods extend that to expressions.
type compiler func(iceberg.BoundPredicate) test

func (c compiler) VisitBound(p iceberg.BoundPredicate) test { return c(p) }
func (compiler) VisitUnbound(iceberg.UnboundPredicate) test { return always }
func (compiler) VisitNot(test) test                         { return always }
func (compiler) VisitTrue() test                            { return always }
func (compiler) VisitFalse() test                           { return func(ranges) bool { return false } }
func (compiler) VisitAnd(left, right test) test             { return both(left, right) }

func (compiler) VisitOr(left, right test) test {
	return func(r ranges) bool { return left(r) || right(r) }
}

func always(ranges) bool { return true }

func both(left, right test) test {
	return func(r ranges) bool { return left(r) && right(r) }
}
