package cascade

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Status is what the Followers of a pipeline report. It outlives them, and is safe for concurrent
// use. The zero Status is ready to use.
type Status struct {
	followed, missed, rowsRead atomic.Uint64

	mu         sync.Mutex
	pool       *pool
	incomplete bool
	problems   []kafkasync.Fault
}

func (s *Status) attach(p *pool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.pool = p
}

func (s *Status) setGraph(g *graph, serverProblems []kafkasync.Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.incomplete = g.incomplete
	s.problems = slices.Concat(serverProblems, g.problems)
}

// Report returns the current state.
func (s *Status) Report() source.Cascades {
	s.mu.Lock()
	defer s.mu.Unlock()

	r := source.Cascades{
		Followed:   s.followed.Load(),
		Missed:     s.missed.Load(),
		RowsRead:   s.rowsRead.Load(),
		Incomplete: s.incomplete,
		Problems:   slices.Clone(s.problems),
	}
	if s.pool == nil {
		return r
	}

	var problem error
	if r.Views, r.OldestView, problem = s.pool.describe(); problem != nil && r.Views == 0 {
		r.Problems = append(r.Problems, kafkasync.Fault{
			What: "cascades cannot be followed, because no read view can be opened",
			Err:  problem,
			Fix:  "let the database user open six more connections, and see that the server commits its transactions",
		})
	}
	return r
}

func serverProblem(g *graph, s server.Info) []kafkasync.Fault {
	if s.GTID || len(g.tables) == 0 {
		return nil
	}

	return []kafkasync.Fault{{
		What: "cascades cannot be followed, because the server has no GTIDs",
		Fix: "set enforce_gtid_consistency = ON, and step gtid_mode through OFF_PERMISSIVE and ON_PERMISSIVE to ON; " +
			"until then, each cascade resends the tables that it can reach",
	}}
}

// Inspect returns the tables through which cascades can reach some captured tables, and what would
// keep a Follower from following them. It changes nothing.
func Inspect(ctx context.Context, c *server.Session, selector source.Selector, captured []string) (tables []string, problems []kafkasync.Fault, err error) {
	all := definitions{}
	if err := all.load(ctx, c, captured); err != nil {
		return nil, nil, err
	}

	g := newGraph(all, captured, selector, c.Server.User)
	tables = slices.Sorted(maps.Keys(g.tables))
	problems = slices.Concat(serverProblem(g, c.Server), g.problems)

	// Any privilege on a table shows its definition, but the lookups need SELECT.
	children := slicesx.Filter(tables, func(name string) bool { return len(g.tables[name].parents) > 0 })
	probe := func(name string) []string { return []string{"SELECT * FROM " + quote(name) + " LIMIT 0"} }
	c.Prefetch(ctx, children, probe)

	for _, name := range children {
		_, err := c.QueryStrings(ctx, "reading "+name, probe(name)[0])
		if server.IsMissingPrivilege(err) {
			problems = append(problems, *hiddenTableFault(name, c.Server.User))
		} else if err != nil {
			return nil, nil, err
		}
	}

	return tables, problems, nil
}
