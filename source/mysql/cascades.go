package mysql

import (
	"context"
	"slices"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/cascade"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// cascades shows the binlog to a cascade.Follower. It is nil unless the pipeline follows cascades,
// and its methods then do nothing.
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

// followCascades makes a new stream follow cascades, if the pipeline asks for that.
func (s *Source) followCascades(ctx context.Context, st *stream, c *server.Session) error {
	if s.cascades == nil {
		return nil
	}

	facts, err := c.Inspect(ctx)
	if err != nil {
		return err
	}

	follower := cascade.NewFollower(cascade.Options{
		Server:   s.dialer.Pin(c),
		Selector: s.selector,
		Cursor:   st.cursor,
		Coverage: publishedTables{st.coverage, s.captured},
		Notices:  st.memory,
		Status:   s.cascades,
		Limits:   s.cascadeLimits,
	})
	if err := follower.Start(ctx, facts.LogsCascades()); err != nil {
		follower.Close()
		return err
	}

	st.cascades = &cascades{
		follower:  follower,
		tx:        &st.cursor.tx,
		tables:    st.decoder.tables,
		known:     map[string]*cascade.TableMap{},
		byTableID: map[uint64]*cascade.TableMap{},
	}
	st.decoder.cascades = st.cascades
	st.decoder.statements.cascades = st.cascades
	return nil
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

	c.byTableID[parseTableID(body)] = m
	return nil
}

// observeRows is called once with each valid rows event.
func (c *cascades) observeRows(ctx context.Context, e *events.Event, endsStatement bool) error {
	if c == nil {
		return nil
	}

	m := c.byTableID[parseTableID(e.Body())]
	if endsStatement {
		clear(c.byTableID)
	}
	if m == nil { // the event only ends the statement
		return nil
	}
	return c.follower.ObserveRows(ctx, m, e.Header.EventType, e.Body())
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

func (c *cascades) observeUnreadRows(ctx context.Context, mayHaveChanged func(table string) bool) {
	if c != nil {
		c.follower.ObserveUnreadRows(ctx, mayHaveChanged)
	}
}

func (c *cascades) observeListing(ctx context.Context, tables []string) error {
	if c == nil {
		return nil
	}
	return c.follower.ObserveListing(ctx, tables)
}

func (c *cascades) observeDDL(ctx context.Context, s ddl.Statement, normalize func(string) string) error {
	if c == nil {
		return nil
	}
	return c.follower.ObserveDDL(ctx, new(s), normalize)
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
