package mysql

import (
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// Open starts reading the log after a position. It fails if the server has never reached the position, or has purged
// log that follows it.
func (s *Source) Open(ctx context.Context, from source.Position, memory source.Memory) (source.Stream, error) {
	at, err := s.resumeAt(from)
	if err != nil {
		return nil, err
	}
	st, err := s.open(ctx, at, memory)
	if err != nil {
		return nil, s.explain(err)
	}
	return st, nil
}

// resumeAt returns the place of the pipeline's position. One that cannot be parsed is that of a Postgres, which the pipeline read before.
func (s *Source) resumeAt(from source.Position) (place, error) {
	at, err := parsePosition(from)
	if err != nil {
		return place{}, s.explain(faults.OtherKind(s.cfg.Flavour, string(from)))
	}
	return at, nil
}

func (s *Source) open(ctx context.Context, at place, memory source.Memory) (*stream, error) {
	at.readOn = noted(memory).server
	c, err := s.connectAt(ctx, at)
	position := at
	if err = s.patience.judge(err); err != nil {
		if c, at, err = s.passOver(ctx, err, at, memory); err != nil {
			return nil, s.noteLost(ctx, err, memory, at)
		}
	}
	defer c.close()
	r, err := c.role(ctx, s.mariaDB())
	if err != nil {
		return nil, err
	}
	if r.idle() {
		return nil, unloggedFault(c.server.host, r.unlogged)
	}
	if err := s.requireWhole(ctx, c, memory, at); err != nil {
		return nil, err
	}
	listed, err := s.list(ctx, c)
	if err != nil {
		return nil, err
	}
	after, err := c.withUnlogged(ctx, r, at)
	if err != nil {
		return nil, err
	}
	d, err := s.startDump(ctx, c.server, after)
	if err != nil {
		return nil, err
	}
	register := s.newCoverage(memory, lookup{s, c.server}, at.position(), listed)
	st := s.newStream(c.server, d, at, register, r.semiSync)
	st.journal.moved = at.position() != position.position() // the next start must not meet the former one again
	err = register.begin(ctx, at)
	st.catalog.done()
	if err != nil {
		d.close()
		return nil, err
	}
	tables := slices.DeleteFunc(listed.tables, func(table string) bool { return register.omits(table) })
	s.tables.Store(&tables)
	s.reads.Store(&c.server)
	s.lostAt = ""
	st.launch(ctx)
	return st, nil
}

// Head registers the tables that are covered from the present on, and returns where the log ends. It creates nothing on
// the server.
func (s *Source) Head(ctx context.Context, memory source.Memory) (source.Position, error) {
	at, err := s.head(ctx, memory)
	return at, s.explain(err)
}

func (s *Source) head(ctx context.Context, memory source.Memory) (source.Position, error) {
	c, err := s.connect(ctx)
	if err != nil {
		return "", err
	}
	defer c.close()
	r, err := c.role(ctx, s.mariaDB())
	if err != nil {
		return "", err
	}
	if r.idle() {
		return "", unloggedFault(c.server.host, r.unlogged)
	}
	// The end is read before the tables are listed: all rows of a table that is created in between come after it.
	at, err := c.end(ctx, s.mariaDB())
	if err != nil {
		return "", err
	}
	tables, err := s.captured(ctx, c)
	if err != nil {
		return "", err
	}
	if !memory.Declared() {
		if err := memory.Declare(ctx); err != nil {
			return "", err
		}
	}
	covered := firstCoverage(memory.Covered(), tables)
	if err := s.examine(ctx, c, covered, at.position()); err != nil {
		return "", err
	}
	if err := memory.Cover(ctx, covered, nil); err != nil {
		return "", fmt.Errorf("storing the list of captured tables: %w", err)
	}
	note(memory, offset{c.server.uuid, unread, firstOffset})
	return at.position(), nil
}

// examine leaves out the tables that cannot be published, before the first row of them comes.
func (s *Source) examine(ctx context.Context, c *session, covered []source.Coverage, at source.Position) error {
	t := newTables(s.mariaDB(), s.selector, nil, nil)
	for i := range covered {
		schema, table := source.SplitName(covered[i].Table)
		info, err := c.describe(ctx, schema, table)
		if err != nil {
			return err
		}
		if info == nil || covered[i].Until != "" {
			continue
		}
		if _, err := t.currentDefinition(info, covered[i].Table); t.leavesOut(covered[i].Table, err) {
			s.omitted.warn(ctx, s.log, covered[i].Table, err)
			covered[i].Until = at
		}
	}
	return nil
}
