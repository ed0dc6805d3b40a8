package query

import (
	"context"
	"encoding/json"
	"reflect"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

// canReplacePlan reports whether the index plan is another plan that returns the same documents.
//
// Running both cannot prove that. ORDER BY position may have a tie in one document of a million,
// whose hash would then depend on the plan that a process has chosen. So wherever the order of rows
// can reach the result, both plans must read those rows in the same way.
func canReplacePlan(ctx context.Context, conn *pgx.Conn, query string, ordinary, indexed planNode) (bool, error) {
	if reflect.DeepEqual(ordinary, indexed) {
		return false, nil
	}

	o := rowOrder{mayCollect: mayCollectSubquery(query, ordinary)}
	if err := o.readCatalog(ctx, conn, ordinary); err != nil {
		return false, err
	}
	return slices.Equal(o.sensitiveParts(ordinary), o.sensitiveParts(indexed)), nil
}

// rowOrder finds the parts of a plan whose result depends on the order in which they read rows.
type rowOrder struct {
	scalars    []string            // the names of the plan's functions that are no aggregates
	keys       map[string][]string // the primary keys of its tables: see planNode.table
	mayCollect bool                // see mayCollectSubquery
}

const orderFactsSQL = `SELECT ARRAY(SELECT proname::text FROM pg_proc WHERE proname = ANY($1::name[]) GROUP BY proname HAVING every(prokind = 'f')),
	(SELECT json_object_agg(t, ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = i.indrelid AND attnum = ANY(i.indkey)))
		FROM unnest($2::text[], $3::name[], $4::name[]) asked (t, nspname, relname)
		CROSS JOIN LATERAL (SELECT i.* FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid JOIN pg_index i ON i.indrelid = c.oid
			WHERE n.nspname = asked.nspname AND c.relname = asked.relname AND i.indisprimary OFFSET 0) i)`

func (o *rowOrder) readCatalog(ctx context.Context, conn *pgx.Conn, plan planNode) error {
	var functions, tables, schemas, names []string
	for _, n := range plan.all() {
		if n.is("Aggregate") {
			found, _ := n.calls()
			for _, c := range found {
				functions = append(functions, c.name)
			}
		}

		if n.text("Relation Name") != "" {
			tables = append(tables, n.table())
			schemas = append(schemas, n.text("Schema"))
			names = append(names, n.text("Relation Name"))
		}
	}

	return conn.QueryRow(ctx, orderFactsSQL, functions, tables, schemas, names).Scan(&o.scalars, &o.keys)
}

// mayCollectSubquery reports whether a query may contain ARRAY(SELECT ...), itself or in a view. A
// plan does not tell it from the other subqueries, to which the order of their rows means nothing.
func mayCollectSubquery(query string, plan planNode) bool {
	tokens, err := sqltree.Lex(query, sqltree.Syntax{})
	if err != nil || slices.ContainsFunc(findCalls(tokens), func(c call) bool { return c.name == "array" }) {
		return true
	}

	nodes := plan.all()
	return slices.ContainsFunc(sqltree.TableNames(tokens), func(path []string) bool {
		return !slices.ContainsFunc(nodes, func(n planNode) bool { return n.text("Relation Name") == path[len(path)-1] })
	})
}

// sensitiveParts returns the sorted texts of the parts of a plan that depend on the order of rows.
func (o *rowOrder) sensitiveParts(plan planNode) (parts []string) {
	for _, n := range plan.all() {
		var sensitive bool
		switch {
		case n.is("Aggregate"):
			sensitive = !o.aggregatesIgnoreOrder(n)
		case n.is("Limit"):
			sensitive = !o.isFullySorted(n.inputs()[0])
		default:
			sensitive = !n.passesRowsOn() && !n.is("Append", "Merge Append", "Result", "ProjectSet")
		}

		// A CTE passes the order of its rows to its readers.
		collected := n.isSubquery() && (o.mayCollect || strings.HasPrefix(n.text("Subplan Name"), "CTE "))
		if sensitive || collected && n.text("Strategy") != "Plain" && !o.isFullySorted(n) {
			text, _ := json.Marshal(n.withoutSubqueries()) // it was read from JSON
			parts = append(parts, string(text))
		}
	}

	slices.Sort(parts)
	return parts
}

// aggregatesIgnoreOrder reports whether the node's aggregates return the same for any order of
// rows. That excludes sum and avg, because floats are rounded at each step.
func (o *rowOrder) aggregatesIgnoreOrder(n planNode) bool {
	calls, ok := n.calls()

	return ok && !slices.ContainsFunc(calls, func(c call) bool {
		if !o.mayAggregate(c) || slices.Contains([]string{"count", "min", "max", "bool_and", "bool_or", "every"}, c.name) {
			return false
		}
		if len(c.arguments) > 0 && c.arguments[0].Is("distinct") { // the server sorts the values
			return false
		}

		by := slices.IndexFunc(c.arguments, func(t sqltree.Token) bool { return t.Is("order") })
		return by < 0 || !o.leavesNoTies(n, sqltree.SplitAtCommas(c.arguments[by+2:]), c.arguments[:by])
	})
}

// mayAggregate reports whether a call is not known to be a plain function or other syntax. The
// catalog does not list all aggregates: JSON_ARRAYAGG, for example, is syntax.
func (o *rowOrder) mayAggregate(c call) bool {
	return !slices.Contains(o.scalars, c.name) && !slices.Contains([]string{
		"all", "and", "any", "array", "by", "case", "character", "coalesce", "distinct", "else", "filter", "from", "greatest",
		"json_array", "least", "not", "nullif", "or", "row", "then", "trim", "varying", "when", "where", "zone",
	}, c.name)
}

// isFullySorted reports whether the node returns its rows in an order that no plan can change.
func (o *rowOrder) isFullySorted(n planNode) bool {
	if n.is("Limit") {
		return o.isFullySorted(n.inputs()[0])
	}

	keys, keysErr := n.expressions("Sort Key")
	output, outputErr := n.expressions("Output")
	return n.is("Sort", "Incremental Sort") && keysErr == nil && outputErr == nil && o.leavesNoTies(n, sqltree.SplitAtCommas(keys), output)
}

// leavesNoTies reports whether two of a node's input rows that have the same sort keys also have
// the same values. That holds if each column in values is a sort key, or its table's primary key
// is.
func (o *rowOrder) leavesNoTies(n planNode, sortKeys [][]sqltree.Token, values []sqltree.Token) bool {
	sorted := map[[2]string]bool{}
	for _, key := range sortKeys {
		if len(key) > 0 && len(key[0].Path) == 2 && (len(key) == 1 || key[1].Is("desc", "nulls", "collate", "null", "absent", "returning")) {
			sorted[[2]string(key[0].Path)] = true
		}
	}

	unique := map[string]bool{} // by alias
	for below := n.inputs(); len(below) > 0; below = append(below[1:], below[0].inputs()...) {
		input := below[0]
		if !input.passesRowsOn() {
			return false // its columns are displayed as those of one table, but are computed
		}

		alias := input.text("Alias")
		key := o.keys[input.table()]
		unique[alias] = len(key) > 0 && !slices.ContainsFunc(key, func(column string) bool { return !sorted[[2]string{alias, column}] })
	}

	var undetermined func(t sqltree.Token) bool
	undetermined = func(t sqltree.Token) bool {
		if len(t.Path) == 2 {
			return !sorted[[2]string(t.Path)] && !unique[t.Path[0]]
		}
		return t.Is("subplan") || slices.ContainsFunc(t.Inner, undetermined) // the columns of a subquery are not displayed
	}
	return !slices.ContainsFunc(values, undetermined)
}
