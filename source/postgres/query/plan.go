package query

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source/documents"
)

var _ documents.Replanner = (*documentStatement)(nil)

// indexPlanSuffix ends the name of the prepared statement that has the index plan.
const indexPlanSuffix = "_indexed"

// These statements act like SET LOCAL, which would log a warning outside a transaction block.
const (
	localIndexesSQL = `SELECT set_config('enable_seqscan', 'off', true), set_config('enable_hashjoin', 'off', true),
		set_config('enable_mergejoin', 'off', true)`
	localTimeoutSQL = `SELECT set_config('statement_timeout', '%d', true)`
)

// indexPlan describes a connection's prepared statement with the index plan.
type indexPlan struct {
	sql    string // differs between the tenants that borrow a statement; "" if none is prepared
	usable bool
}

// WithIndexPlan implements documents.Replanner.
//
// The planner's settings change only while the plan is made, because a prepared statement keeps its
// generic plan. They therefore do not reach the queries of functions, whose plans EXPLAIN does not
// show. If the server discards the plan, as after ANALYZE, it makes the ordinary one.
func (s *documentStatement) WithIndexPlan(ctx context.Context) (documents.Replanner, error) {
	if s.indexPlan.sql != s.sql || s.parseEachRun {
		*s.indexPlan = indexPlan{}

		ordinary, indexed, err := s.explainBothPlans(ctx)
		if err != nil {
			return nil, s.classifyError(err)
		}

		usable, err := canReplacePlan(ctx, s.conn, s.text.SQL, ordinary, indexed)
		if err != nil {
			return nil, s.classifyError(err)
		}
		*s.indexPlan = indexPlan{sql: s.sql, usable: usable}
	}

	if !s.indexPlan.usable {
		return nil, nil
	}

	copied := *s
	copied.indexed = true
	return &copied, nil
}

// WithTimeout implements documents.Replanner.
func (s *documentStatement) WithTimeout(timeout time.Duration) documents.Replanner {
	copied := *s
	copied.timeout = timeout
	return &copied
}

// explainBothPlans leaves the statement with the index plan prepared. It takes one round trip.
func (s *documentStatement) explainBothPlans(ctx context.Context) (ordinary, indexed planNode, err error) {
	name := s.name + indexPlanSuffix
	p := s.conn.PgConn().StartPipeline(ctx)
	plan := func() {
		p.SendDeallocate(name)
		p.SendPrepare(name, s.sql, nil)
		p.SendQueryParams("EXPLAIN (VERBOSE, COSTS OFF, FORMAT JSON) EXECUTE "+name+s.noKeysSQL(), nil, nil, nil, nil)
	}

	plan()
	p.SendQueryParams(localIndexesSQL, nil, nil, nil, nil)
	plan()

	values, err := readFirstValues(p)
	if err != nil {
		return nil, nil, err
	}
	if len(values) != 3 {
		return nil, nil, fmt.Errorf("explaining the query: the server returned %d results instead of 3", len(values))
	}

	if ordinary, err = parsePlan(values[0]); err == nil {
		indexed, err = parsePlan(values[2])
	}
	return ordinary, indexed, err
}

// readFirstValues runs and closes a pipeline. It returns the first value of each query's result.
func readFirstValues(p *pgconn.Pipeline) (values [][]byte, err error) {
	for err = p.Sync(); err == nil; {
		var result any
		if result, err = p.GetResults(); result == nil {
			break
		}

		if rows, ok := result.(*pgconn.ResultReader); ok && err == nil {
			read := rows.Read()
			if err = read.Err; len(read.Rows) > 0 {
				values = append(values, read.Rows[0][0])
			}
		}
	}

	return values, errors.Join(err, p.Close())
}
