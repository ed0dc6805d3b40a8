package cascade

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Operators need to know which cascades are not followed, and how to change that. Stores need to
// know whether any may go unreported, because they then keep their periodic passes. Both ask from
// other goroutines than the stream's, and `check` asks without a stream.

// maxProblems bounds a report. Thousands of tenants may all have the same one.
const maxProblems = 10

// Status is what the Followers of a pipeline report. It outlives them, and is safe for concurrent
// use. The zero Status is ready to use.
type Status struct {
	followed, missed, rowsRead atomic.Uint64

	mu          sync.Mutex
	pool        *pool
	insists     bool                 // see Options
	problems    map[string][]Problem // by the first table of a component
	unknownKeys map[string]bool      // likewise
	denied      map[string]bool      // the tables whose last lookup the server has denied
}

func (s *Status) attach(p *pool, insists bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.pool = p
	s.insists = insists
	s.problems = map[string][]Problem{}
	s.unknownKeys = map[string]bool{}
	s.denied = map[string]bool{}
}

func (s *Status) addComponent(p *component, user string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if problems := p.problems(user); len(problems) > 0 {
		s.problems[p.tables[0].name] = problems[:min(len(problems), maxProblems)]
	}
	if p.hasUnknownKeys() {
		s.unknownKeys[p.tables[0].name] = true
	}
}

func (s *Status) removeComponent(p *component) {
	s.mu.Lock()
	defer s.mu.Unlock()

	delete(s.problems, p.tables[0].name)
	delete(s.unknownKeys, p.tables[0].name)
	for _, t := range p.tables {
		delete(s.denied, t.name)
	}
}

func (s *Status) setDenied(table string, is bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if is {
		s.denied[table] = true
	} else {
		delete(s.denied, table)
	}
}

// isIncomplete reports whether the stores may not be told of some cascades.
func (s *Status) isIncomplete() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.pool == nil || s.insists {
		return len(s.unknownKeys) > 0
	}
	return len(s.problems) > 0 || len(s.denied) > 0 || s.pool.hindrance() != nil
}

// Report returns the current state.
func (s *Status) Report() source.Cascades {
	r := source.Cascades{
		Followed:   s.followed.Load(),
		Missed:     s.missed.Load(),
		RowsRead:   s.rowsRead.Load(),
		Incomplete: s.isIncomplete(),
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.pool != nil {
		r.Views, r.OldestView = s.pool.describe()
		r.Insists = s.insists
		r.Problems = s.firstProblems()
	}
	return r
}

func (s *Status) firstProblems() (all []kafkasync.Fault) {
	for _, problems := range s.problems {
		for _, p := range problems {
			all = append(all, p.Fault)
		}
	}
	for table := range s.denied {
		all = append(all, hiddenTableFault(table, s.pool.server.Server.User))
	}
	slices.SortFunc(all, func(a, b kafkasync.Fault) int { return cmp.Compare(a.What, b.What) })

	if h := s.pool.hindrance(); h != nil {
		all = slices.Insert(all, 0, h.fault())
	}
	return all[:min(len(all), maxProblems)]
}

// Problem keeps some cascades from being followed.
type Problem struct {
	Table string // "" if the fault is that of the server, or of one foreign key
	Fault kafkasync.Fault
}

func hiddenTableFault(table, user string) kafkasync.Fault {
	schema, name := source.SplitName(table)
	return *faults.SQLFix(server.GrantSelectSQL(schema, name, user), "").
		ToRetryableFault(fmt.Sprintf("cascades through %s cannot be followed, because user %s may not read the table", table, user)).
		WithKind(faultkind.TableDenied)
}

func unknownKeysFault(t *table) kafkasync.Fault {
	fault := kafkasync.Fault{
		What: fmt.Sprintf("cascades through %s cannot be followed, because its foreign keys cannot be read", t.name),
		Err:  t.entry.why,
		Fix:  faults.Check,
	}
	if t.entry.state == unparsed {
		fault.Fix = "report the output of SHOW CREATE TABLE " + quote(t.name) + " as a bug"
	}
	return fault
}

func untraceableFault(l *link) kafkasync.Fault {
	return kafkasync.Fault{
		What: fmt.Sprintf("the cascades of foreign key %q of %s cannot be followed, because %s", l.name, l.child.name, l.problem),
		Fix:  "have the application change the child rows itself",
	}
}

// Inspect returns the tables through which cascades can reach some captured tables, and what would
// keep a Follower from following them. It changes nothing. For insists, see Options.
func Inspect(ctx context.Context, c *server.Session, selector source.Selector, captured []string, insists bool) (tables []string, problems []Problem, err error) {
	all := entries{}
	if err := all.load(ctx, c, captured, func(name string, e *entry) { all[name] = e }); err != nil {
		return nil, nil, err
	}

	var children []string
	for _, p := range newComponents(all, captured, selector) {
		problems = append(problems, p.problems(c.Server.User)...)
		for _, t := range p.tables {
			if len(t.parents) > 0 {
				children = append(children, t.name)
			}
		}
	}

	g := &gate{insists: insists, server: c.Server, hasLinks: len(children) > 0}
	if g.probeIfDue(ctx, c); g.hindrance() != nil {
		problems = slices.Insert(problems, 0, Problem{Fault: g.hindrance().fault()})
	}

	// Any privilege on a table shows its definition, but the lookups need SELECT.
	probe := func(name string) []string { return []string{"SELECT * FROM " + quote(name) + " LIMIT 0"} }
	c.Prefetch(ctx, children, probe)

	for _, name := range children {
		_, err := c.QueryStrings(ctx, "reading "+name, probe(name)[0])
		if server.IsMissingPrivilege(err) {
			problems = append(problems, Problem{name, hiddenTableFault(name, c.Server.User)})
		} else if err != nil {
			return nil, nil, err
		}
	}

	return all.linkedTo(captured), problems, nil
}
