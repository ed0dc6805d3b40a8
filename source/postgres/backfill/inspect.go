package backfill

import (
	"context"
	"maps"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// indexLookupsSQL makes the catalog queries of a transaction use indexes. Asked about hundreds of
// tables, the server might otherwise scan the whole catalog each time.
const indexLookupsSQL = "SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; SET LOCAL enable_seqscan = off; SET LOCAL jit = off"

// PlanTables implements source.Reader.
func (r *Reader) PlanTables(ctx context.Context, tables []string) {
	ctx, cancel := context.WithTimeout(ctx, server.CatalogTimeout)
	defer cancel()

	_ = server.WithSettings(ctx, r.conn, indexLookupsSQL, func() error {
		found, err := catalog.FindAll(ctx, r.conn, tables)
		if err != nil {
			return err
		}
		facts, err := r.inspect(ctx, found)
		if err != nil {
			return err
		}

		for i := range found {
			_, _ = r.buildAndCachePlan(found[i].Name, &found[i], facts)
		}
		return nil
	})
}

// tableFacts holds what the plans of some tables need beyond their columns and indexes.
type tableFacts struct {
	role    string
	rows    map[uint32]int64 // estimates; see rowEstimateSQL
	missing map[uint32][]missingPrivilege
	bases   map[uint32]catalog.BaseType
}

// inspect prepares the planning of tables, with the same few queries for any number of them.
func (r *Reader) inspect(ctx context.Context, found []catalog.Table) (facts *tableFacts, err error) {
	maps.DeleteFunc(r.plans, func(_ string, plan *pagePlan) bool { return plan.hasExpired() })

	var userTypes []uint32
	for i := range found {
		t := &found[i]
		userTypes = append(userTypes, t.UserTypes()...)

		// Load the partitions only when needed, because there may be thousands.
		if t.Kind == 'p' && t.PrimaryKey() == nil && t.ColumnOrderOfUniqueIndex(t.MessageKey(r.selector)) == nil {
			if err := t.LoadPartitions(ctx, r.conn); err != nil {
				return nil, err
			}
		}
	}

	facts = &tableFacts{role: r.conn.Config().User, missing: map[uint32][]missingPrivilege{}}
	if facts.rows, err = estimateRows(ctx, r.conn, found); err != nil {
		return nil, err
	}
	if facts.bases, err = catalog.BaseTypes(ctx, r.conn, userTypes); err != nil {
		return nil, err
	}

	missing, err := queryMissingPrivileges(ctx, r.conn, r.selector, found)
	for _, one := range missing {
		facts.missing[one.Table] = append(facts.missing[one.Table], one)
	}
	return facts, err
}

// rowEstimateSQL adds up the row estimates of all partitions in tree, because a partitioned table
// itself may have none. The result is -1 if the server has no estimate.
const rowEstimateSQL = `coalesce(sum(l.reltuples) FILTER (WHERE l.relkind = 'r' AND l.reltuples >= 0)::bigint, -1)
	FROM tree t JOIN pg_class l ON l.oid = t.oid`

const rowEstimatesSQL = `WITH RECURSIVE tree (root, oid) AS (
		SELECT oid, oid FROM unnest($1::oid[]) given (oid)
		UNION ALL
		SELECT t.root, i.inhrelid FROM tree t JOIN pg_class c ON c.oid = t.oid AND c.relkind = 'p' JOIN pg_inherits i ON i.inhparent = t.oid)
	SELECT t.root, ` + rowEstimateSQL + ` GROUP BY t.root`

func estimateRows(ctx context.Context, conn *pgx.Conn, found []catalog.Table) (map[uint32]int64, error) {
	rows, _ := conn.Query(ctx, rowEstimatesSQL, catalog.OIDs(found)) // ForEachRow returns the error

	estimates := make(map[uint32]int64, len(found))
	var oid uint32
	var estimate int64
	_, err := pgx.ForEachRow(rows, []any{&oid, &estimate}, func() error {
		estimates[oid] = estimate
		return nil
	})
	return estimates, server.Classify(err, "estimating the number of rows")
}
