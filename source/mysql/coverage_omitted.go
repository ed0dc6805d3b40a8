package mysql

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/findings"
)

const causeOmitted = "the table could not be published, or no rule in the config file matched it"

// misfit is the error for a table whose rows cannot be published.
type misfit struct {
	err error
	// byFile means that the rows can be read once the configuration file is corrected.
	byFile bool
}

func (m *misfit) Error() string { return m.err.Error() }
func (m *misfit) Unwrap() error { return m.err }

// claimer is a selector that gives each table a topic of its own.
type claimer interface {
	Claim(table string) error
	Release(table string)
}

// claim asks whether a table can have its topic, and keeps it for the table.
func claim(s source.Selector, table string) error {
	if topics, ok := s.(claimer); ok {
		return topics.Claim(table)
	}
	return nil
}

// omissions holds why captured tables are left out. The status reads it while the log is read.
type omissions struct {
	mu  sync.Mutex
	why map[string]*kafkasync.Fault
}

// note stores why a table is left out, and reports whether that is a new reason.
func (o *omissions) note(table string, why error) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.why == nil {
		o.why = map[string]*kafkasync.Fault{}
	}
	before := o.why[table]
	_, fault := kafkasync.FaultOf(why)
	o.why[table] = &fault
	return before == nil || before.Error() != fault.Error()
}

// warn is note, and also writes a new reason to the program's log.
func (o *omissions) warn(ctx context.Context, log *slog.Logger, table string, why error) {
	if o.note(table, why) {
		log.WarnContext(ctx, "skipping a table that cannot be published; consumers do not receive its changes", "table", table, "err", why)
	}
}

func (o *omissions) has(table string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.why[table] != nil
}

func (o *omissions) drop(gone func(table string) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.why, func(table string, _ *kafkasync.Fault) bool { return gone(table) })
}

// Uncovered returns, by table, why its changes are not published, or only in part, although a rule captures it or did.
func (s *Source) Uncovered() map[string]error {
	why := map[string]error{}
	if partly := s.partly.Load(); partly != nil && *partly != nil {
		for _, table := range s.Tables() {
			why[table] = *partly
		}
	}
	s.omitted.mu.Lock()
	defer s.omitted.mu.Unlock()
	for table, fault := range s.omitted.why {
		why[table] = fault
	}
	return why
}

// begin brings the register in line with the rules before the log is read.
func (c *coverage) begin(ctx context.Context, at place) error {
	if err := c.abandon(ctx, at); err != nil {
		return err
	}
	out := map[string]bool{}
	for _, known := range c.memory.Covered() {
		out[known.Table] = known.Until != ""
	}
	c.omitted.drop(func(table string) bool { return !out[table] }) // an operator may have removed one by `kafkasync table forget`
	if err := c.claimAll(ctx, at); err != nil {
		return err
	}
	return c.reached(ctx, at)
}

// omits reports whether a table is left out, or will be.
func (c *coverage) omits(table string) bool {
	if claim(c.selector, table) != nil {
		return true
	}
	return c.leavesOut(table)
}

// omit leaves a table out from a place in the log on, so that it does not hold up the others. The gap is open until resume ends it.
func (c *coverage) omit(ctx context.Context, table string, at place, why error) error {
	c.omitted.warn(ctx, c.log, table, why)
	if !c.knows(table) {
		if err := c.registerSeen(ctx, table); err != nil {
			return err
		}
	}
	covered := c.memory.Covered()
	i := slices.IndexFunc(covered, func(known source.Coverage) bool { return known.Table == table })
	if i < 0 || covered[i].Until != "" {
		return nil
	}
	covered[i].Until = at.position()
	return c.cover(ctx, covered, nil)
}

// resume covers a table again that was left out.
func (c *coverage) resume(ctx context.Context, table string, at place) error {
	if !c.leavesOut(table) {
		return nil
	}
	covered := c.memory.Covered()
	i := slices.IndexFunc(covered, func(known source.Coverage) bool { return known.Table == table })
	if readAgain(covered[i].Until, at) {
		return nil
	}
	c.omitted.drop(func(name string) bool { return name == table })
	var gaps []source.Gap
	if now := at.position(); covered[i].Until != now {
		gaps = append(gaps, source.Gap{Table: table, To: now, Cause: causeOmitted})
	}
	covered[i] = covers(table, at.position())
	c.log.InfoContext(ctx, "publishing has resumed for a table that was previously skipped", "table", table)
	return c.commitGaps(ctx, covered, gaps)
}

// readAgain reports whether the log is being read again, from before a table was left out or dropped. Of two histories, as after
// `recover --new-slot` on another server, neither has reached the other. A position of another kind of database is an error.
func readAgain(until source.Position, at place) bool {
	from, err := parsePosition(until)
	return err == nil && from.reached(at) && !at.reached(from)
}

// leavesOut reports whether a table is registered as one that cannot be published.
func (c *coverage) leavesOut(table string) bool {
	known, _ := c.known(table)
	return known.Until != "" && !isDropped(known)
}

// reconsider covers the tables again that were left out and can be published now: a migration may have given one its
// key. It looks only at those that may have changed.
func (c *coverage) reconsider(ctx context.Context, at place, changed func(table string) bool) error {
	for _, known := range c.memory.Covered() {
		if !c.leavesOut(known.Table) || !c.selector.Captures(known.Table) || !changed(known.Table) {
			continue
		}
		err := c.fits(ctx, known.Table)
		var unfit *misfit
		switch {
		case errors.As(err, &unfit):
			c.omitted.warn(ctx, c.log, known.Table, err)
		case err != nil:
			return err
		default:
			if err := c.resume(ctx, known.Table, at); err != nil {
				return err
			}
		}
	}
	return nil
}

// claimAll gives the covered tables their topics in the order in which they were registered: of two that would share
// one, it is always the later one that is left out.
func (c *coverage) claimAll(ctx context.Context, at place) error {
	for _, known := range c.memory.Covered() {
		if known.Until != "" || !c.selector.Captures(known.Table) {
			continue
		}
		if err := claim(c.selector, known.Table); err != nil {
			if err := c.omit(ctx, known.Table, at, err); err != nil {
				return err
			}
		}
	}
	return nil
}

// abandon ends the coverage of tables that no rule captures any more. A table that no rule even mentions stays
// registered with an open gap: its rule may come back.
func (c *coverage) abandon(ctx context.Context, at place) error {
	rules, ok := c.selector.(findings.Rules)
	if !ok {
		return nil
	}
	before := c.memory.Covered()
	after := source.ForgetDropped(slices.Clone(before), time.Now())
	for i := range after {
		known := &after[i]
		schema, _ := source.SplitName(known.Table)
		switch {
		case isDropped(*known), c.selector.Captures(known.Table):
		case rules.Mentions(known.Table), slices.Contains(SystemSchemas(), schema):
			known.Table = ""
		default:
			why := &kafkasync.Fault{
				What: "the table no longer matches any rule in the config file",
				Fix:  "restore the table's rule; or, if you removed the rule on purpose, run kafkasync table forget",
			}
			if c.omitted.note(known.Table, why) {
				c.log.WarnContext(ctx, "a captured table is no longer published", "table", known.Table, "err", why)
			}
			if known.Until == "" {
				known.Until = at.position()
			}
		}
	}
	after = slices.DeleteFunc(after, func(known source.Coverage) bool { return known.Table == "" })
	if slices.Equal(before, after) {
		return nil
	}
	return c.cover(ctx, after, nil)
}
