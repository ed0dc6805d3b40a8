package mysql

import (
	"context"
	"slices"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/cascade"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// cascades shows the binlog to a cascade.Follower. It is nil with "cascades: off", and its methods
// then do nothing.
type cascades struct {
	follower *cascade.Follower
	tx       *transaction // the cursor's
	tables   *tableCache

	known     map[string]*cascade.TableMap // by the bytes of the event
	byTableID map[uint64]*cascade.TableMap // until the statement ends

	interrupted bool // the stream has stopped reading to take a checkpoint
}

// Cascades implements source.CascadeFollower.
func (s *Source) Cascades() (_ source.Cascades, follows bool) {
	if s.cascades == nil {
		return source.Cascades{}, false
	}
	return s.cascades.Report(), true
}

// followCascades makes a new stream follow cascades, unless the pipeline declines that.
func (s *Source) followCascades(ctx context.Context, st *stream, c *server.Session, stored *definition.Set) error {
	if s.cascades == nil {
		stored.SetWatchesCascades(false)
		return nil
	}

	facts, err := c.Inspect(ctx)
	if err != nil {
		return err
	}

	pinned := s.dialer.Pin(c)
	follower := cascade.NewFollower(cascade.Options{
		Server: pinned,
		Connect: func(ctx context.Context) (*server.Session, error) {
			st.catalog.Close() // the user may have no connection to spare
			return pinned.Connect(ctx)
		},
		Selector:    s.selector,
		Cursor:      st.cursor,
		History:     st.history,
		Coverage:    publishedTables{st.coverage, s.captured},
		Notices:     st.memory,
		Record:      stored,
		Status:      s.cascades,
		Limits:      s.cascadeLimits,
		Insists:     s.dialer.Cascades == CascadesFollow,
		NoBackfills: s.noBackfills,
	})
	st.history.OnMisread = follower.ObserveMisread
	follower.Start(ctx, c, facts.LogsCascades())

	st.cascades = &cascades{
		follower:  follower,
		tx:        &st.cursor.tx,
		tables:    st.decoder.tables,
		known:     map[string]*cascade.TableMap{},
		byTableID: map[uint64]*cascade.TableMap{},
	}
	st.monitor.cascades = st.cascades
	st.decoder.cascades = st.cascades
	st.decoder.statements.cascades = st.cascades

	// The next stream must know the foreign keys of this one, even if this one reads nothing.
	if _, err = st.flush(ctx, true); err != nil {
		follower.Close()
	}
	return err
}

// publishedTables implements cascade.Coverage.
type publishedTables struct {
	*capture.Tracker

	state *capture.State
}

func (p publishedTables) Publishes(table string) bool {
	return p.Exists(table) && !p.state.IsSkipped(table) && !p.Shadows.Has(table)
}

func (c *cascades) watches(table string) bool { return c != nil && c.follower.Watches(table) }

// observeTableMap is called with each valid table map event.
func (c *cascades) observeTableMap(e *events.Event) error {
	if c == nil {
		return nil
	}

	const fixed = 8 // table id and flags
	body := e.Body()
	m := c.known[string(body[fixed:])]
	if m == nil {
		name, err := parseTableName(body)
		if err != nil {
			return err
		}

		kept := &events.Event{Header: e.Header, Raw: slices.Clone(e.Raw)}
		m = &cascade.TableMap{Name: name, Parse: func() (*replication.TableMapEvent, error) { return c.tables.parseTableMap(kept) }}

		if len(c.known) >= capture.MaxCached {
			clear(c.known)
		}
		c.known[string(body[fixed:])] = m
	}

	m.TableID = parseTableID(body)
	c.byTableID[m.TableID] = m
	return nil
}

// observeRows is called once with each valid rows event.
func (c *cascades) observeRows(ctx context.Context, e *events.Event, endsStatement bool) {
	if c == nil {
		return
	}

	m := c.byTableID[parseTableID(e.Body())]
	if endsStatement {
		clear(c.byTableID)
	}
	if m != nil { // or else the event only ends the statement
		c.follower.ObserveRows(ctx, m, e.Header.EventType, e.Body())
	}
}

// observeCommit is called just before a transaction ends.
func (c *cascades) observeCommit() {
	if c.isBusy() {
		c.follower.ObserveCommit(source.Commit{Pos: c.tx.positionText(), At: c.tx.committed})
	}
}

func (c *cascades) observeRollback(ctx context.Context) {
	if c != nil {
		c.follower.ObserveRollback(ctx)
	}
}

// observeUnreadRows is called if rows of some tables have changed that the stream cannot read.
func (c *cascades) observeUnreadRows(ctx context.Context, tables []string) {
	if c != nil {
		c.follower.ObserveUnreadRows(ctx, tables)
	}
}

// observeUnreadChanges is like observeUnreadRows, if that may be any table.
func (c *cascades) observeUnreadChanges(ctx context.Context) {
	if c != nil {
		c.follower.ObserveUnreadRows(ctx, c.follower.Tables())
	}
}

func (c *cascades) observeListing(ctx context.Context, tables []string) {
	if c != nil {
		c.follower.ObserveListing(ctx, tables)
	}
}

func (c *cascades) observeDDL(ctx context.Context, s ddl.Statement, normalize func(string) string) {
	if c != nil {
		c.follower.ObserveDDL(ctx, new(s), normalize)
	}
}

// probe is called by the monitor, with its connection.
func (c *cascades) probe(ctx context.Context, session *server.Session) {
	if c != nil {
		c.follower.Probe(ctx, session)
	}
}

// isBusy reports whether the checkpoint must wait for cascades.
func (c *cascades) isBusy() bool { return c != nil && c.follower.IsBusy() }

// settle adds the cascaded changes that are due to the batch, unless a transaction is open. If it
// returns true, the stream must take a checkpoint before it reads on: under steady load, there may
// be no other moment at which no cascade is pending.
func (c *cascades) settle(ctx context.Context, b *source.Batch, idle bool) (settled bool, err error) {
	if c == nil || c.tx.open {
		return false, nil
	}

	c.interrupted, err = c.follower.Settle(ctx, b, idle)
	return c.interrupted, err
}

// earlierDeadline returns when settle must be called again, if that is before another deadline. The
// zero time means never.
func (c *cascades) earlierDeadline(other time.Time) time.Time {
	if c == nil || c.tx.open {
		return other
	}

	own := c.follower.Deadline()
	if c.interrupted {
		own = time.Now()
	}

	return timex.EarlierKnown(own, other)
}
