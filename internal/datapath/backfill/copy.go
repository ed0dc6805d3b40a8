package backfill

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/source"
)

// One long snapshot would keep the server from removing old row versions, so a table is read by
// keyset pagination, each page in its own transaction. A page can then be older than a change that
// is published beside it. Its sequence numbers are reserved before the read, so that the change
// wins.

// copier reads rows from the database and publishes them. Its buffers and its connection last for
// one run of the pipeline.
type copier struct {
	Config

	out     Publisher
	reader  source.Reader // nil: not connected
	pages   [2]pageBuffer // one is read while the other is published
	turns   int           // since the connection was opened
	planned plannedTables

	lastRepairs map[string]time.Time // by table, when its last repair began; see mayReplicaLackChanges

	tenants    tenantList
	tenantRows source.Batch // of one tenant, on their way into a page
}

const (
	// maxTurnsPerConnection bounds the caches of a connection, which grow with each table that it
	// reads. A Postgres backend never frees them.
	maxTurnsPerConnection = 2000
	// A source.Planner is asked about this many tables.
	minPlannedTables = 4
	maxPlannedTables = 200
	// plannedFor is safely below the second for which a source.Planner keeps its results.
	plannedFor = 800 * time.Millisecond
)

// plannedTables holds the tables that were last looked up together.
type plannedTables struct {
	tables []string
	at     time.Time
	used   int // how many of them were read in time
}

// planAhead looks up a table together with those of the next turns, unless that is done. It asks
// about as many tables as it expects to read in time, so large tables are looked up one by one.
func (c *copier) planAhead(ctx context.Context, table string, upcoming func(n int) []string) {
	inTime := time.Since(c.planned.at) < plannedFor
	if inTime && slices.Contains(c.planned.tables, table) {
		c.planned.used++
		return
	}

	count := c.planned.used
	if inTime {
		count = min(2*count, maxPlannedTables)
	}
	tables := append(upcoming(max(0, count-1)), table)

	if len(tables) >= minPlannedTables {
		c.reader.PlanTables(ctx, tables)
	}
	c.planned = plannedTables{tables: tables, at: time.Now(), used: 1}
}

// renewConnectionIfWorn counts a turn, and now and then drops all that is cached about tables.
func (c *copier) renewConnectionIfWorn() {
	c.turns++
	if c.turns > maxTurnsPerConnection {
		c.disconnect()
		c.pages = [2]pageBuffer{}
		maps.DeleteFunc(c.lastRepairs, func(table string, began time.Time) bool {
			return time.Since(began) > c.Router.DelayOfConsumers(table)
		})
	}
}

// pageBuffer holds one page of rows from when it is read until it is published. Its memory is
// reused.
type pageBuffer struct {
	batch     source.Batch
	buf       route.Buffer
	messages  []kafkasync.Message
	progress  source.Progress
	full      bool       // more rows may follow
	published chan error // receives the result of publishing
}

// readError wraps an error from reading a page.
type readError struct{ error }

func (e readError) Unwrap() error { return e.error }

// readPage reads the next page of rows into p, starting after the given key. If the change stream
// is lagging, readPage lets the stream catch up before reading. Waiting after the read would risk
// publishing rows that were deleted during the wait.
func (c *copier) readPage(ctx context.Context, b *activeBackfill, after string, p *pageBuffer) error {
	p.progress = source.Progress{} // the previous page may be from another table
	c.waitWhileStreamLags(ctx)

	limit := c.nextPageSize(b)
	page := source.Page{
		Table:      b.Table,
		Where:      b.Where,
		Indexed:    b.shouldUseIndexScan(),
		Local:      !b.Kind.CarriesChanges(),
		Partitions: b.Partitions,
		After:      after,
		Limit:      limit,
	}
	err := c.fetchPage(ctx, &b.Backfill, page, p)
	if err != nil {
		return fmt.Errorf("reading rows of %s: %w", b.Table, err)
	}

	if c.PageRead != nil {
		c.PageRead(&b.Backfill, len(p.batch.Changes), p.progress.Took)
	}

	p.full = p.progress.More || p.progress.Read >= limit
	b.Total = p.progress.Total
	b.retryBackoff = backoff{}
	b.failures = 0
	if page.Indexed {
		b.indexQueryTime += p.progress.Took
	}
	b.rowsThatFit = maxRowsThatFitInPage(p)
	b.adaptPageSize(&p.progress, page.Indexed)
	return nil
}

// fetchPage reads a page and builds its messages. It reserves the sequence numbers before the read,
// so that a change made after the read gets a higher number.
func (c *copier) fetchPage(ctx context.Context, bf *Backfill, page source.Page, p *pageBuffer) error {
	page.Children = bf.For != "" && c.Children != nil && c.Children(bf.For)
	count := int64(page.Limit) + 1 // see sweepSmallTable
	if bf.Kind.touchesRelatives() {
		count *= 2 + route.MaxTouchRules // each row may have a tombstone, and touch other tables
	}
	first, err := c.out.ReserveSequenceNumbers(ctx, count)
	if err != nil {
		return err
	}
	reader, err := c.ensureConnected(ctx)
	if err != nil {
		return err
	}

	if bf.Tenants != nil {
		p.progress, err = c.nextOfTenants(ctx, bf, page, &p.batch)
	} else {
		p.progress, err = reader.Next(ctx, page, &p.batch)
	}
	if err != nil {
		return readError{err}
	}
	return c.buildPageMessages(ctx, bf, first, p)
}

// estimateRowCount returns the approximate number of rows of a table.
func (c *copier) estimateRowCount(ctx context.Context, table string) (int64, error) {
	reader, err := c.ensureConnected(ctx)
	if err != nil {
		return 0, err
	}
	progress, err := reader.Next(ctx, source.Page{Table: table, Limit: 1}, &c.pages[0].batch)
	return progress.Total, err
}

// tableEnd remembers a table's highest key, as queried once during a backfill. Rows with a higher
// key were inserted after the backfill started, so the backfill can stop there. See
// source.EndReader.
type tableEnd struct {
	where, shape string
	notBefore    time.Time // earliest next query for the end, which is slow on a busy server
}

// hasCopiedAllPreexistingRows reports whether the backfill has read every row that existed when it
// started. The backfill can then stop, because the change stream publishes newer rows. Without this
// check, it might never catch up with a fast-growing table.
//
// After an error the result is false, and reading the next page reports the problem.
func (c *copier) hasCopiedAllPreexistingRows(ctx context.Context, b *activeBackfill) bool {
	began := time.Now()
	if b.Kind.touchesRelatives() || b.Tenants != nil || began.Before(b.end.notBefore) {
		return false
	}

	var err error
	var next source.Progress
	met := &c.pages[0].batch
	if b.end.where == "" || b.end.shape != b.Shape {
		b.end.where, b.end.shape, err = c.reader.WhereUpToCurrentLastRow(ctx, b.Table)
	} else {
		next, err = c.reader.Next(ctx, source.Page{Table: b.Table, Where: b.end.where, After: b.After, Limit: 1}, met)
	}
	b.end.notBefore = time.Now().Add(50 * time.Since(began))

	if err != nil {
		c.Logger.DebugContext(ctx, "querying the last key of a table failed", "table", b.Table, "err", err)
		b.end.where = ""
		c.disconnect()
		return false
	}
	return next.Shape == b.Shape && next.Read == 1 && len(met.Changes) == 0
}

func (c *copier) buildPageMessages(ctx context.Context, bf *Backfill, firstSeq int64, p *pageBuffer) (err error) {
	p.buf.Reset()
	p.messages = p.messages[:0]

	if bf.Kind.touchesRelatives() {
		err = c.buildTouchMessages(ctx, bf, p)
	} else {
		for i := 0; i < len(p.batch.Changes) && err == nil; i++ {
			p.messages, err = c.Router.Append(p.messages, &p.buf, &p.batch.Changes[i])
		}
	}
	if err != nil {
		return err
	}

	// Compaction could replace a change by a message that stores skip.
	isSecondSweep := bf.State == Done
	routine := (bf.IsRoutine() || isSecondSweep) && !c.Router.HasTombstones(bf.Table)
	group := c.addresseeOfRows(bf)
	replicaLags := c.mayReplicaLackChanges(bf)

	for i := range p.messages {
		m := &p.messages[i]
		m.Seq = firstSeq + int64(i)
		m.For = group
		m.Routine = routine
		// A message with a Delay is delivered a second time after that delay, in case the consumer
		// first loaded the row from a lagging replica. Backfilled rows skip this delay message,
		// unless the replica may still lack a recent change. There are two such cases:
		//   - The table has changes without messages of their own: see mayReplicaLackChanges.
		//   - The row itself has changed recently, so a delay message is already pending for it.
		if !replicaLags(m) && !c.out.IsRowAwaitingDelayMessage(m) {
			m.Delay = 0
		}
	}
	return nil
}

// mayReplicaLackChanges returns whether a message comes within its delay of changes that have
// caused a backfill: missed ones, or ones to another table. That may be another backfill of the
// table, whose delay messages the later one outranks.
func (c *copier) mayReplicaLackChanges(bf *Backfill) func(*kafkasync.Message) bool {
	var caused time.Time
	if len(bf.Gaps) > 0 || bf.Kind.CarriesChanges() {
		caused = bf.Began
	}

	// An initial snapshot follows no change, and the publisher remembers the few rows of a Touch.
	if bf.RepairsLostChanges() || bf.Kind == TouchAll {
		c.lastRepairs[bf.Table] = timex.Later(bf.Began, c.lastRepairs[bf.Table])
	}
	caused = timex.Later(caused, c.lastRepairs[bf.Table])

	// The changes of the pipeline's earlier runs are unknown. A store waits for its replica.
	if bf.Kind != Load && c.Router.DelayOfConsumers(bf.Table) > 0 {
		caused = timex.Later(caused, c.out.Restarted())
	}

	return func(m *kafkasync.Message) bool { return time.Since(caused) <= m.Delay }
}

// addresseeOfRows returns the header "for" of a backfill's rows. Those of a compacted topic have
// none: each may become its key's only record, which no group must skip.
func (c *copier) addresseeOfRows(bf *Backfill) string {
	if c.Router.HasTombstones(bf.Table) {
		return ""
	}
	return bf.For
}

// startPublish starts publishing a page in the background.
func (c *copier) startPublish(ctx context.Context, b *activeBackfill, p *pageBuffer) {
	p.published = make(chan error, 1)
	if len(p.messages) == 0 {
		p.published <- nil
		return
	}

	var over time.Duration
	if rate := c.maxRowsPerSecond(&b.Backfill); rate > 0 && b.Kind != Refresh && p.progress.Read >= minRows {
		// Spread the messages over 3/4 of the time that the rate limit allots to this page.
		// Publishing then ends before the next page is due, and does not delay reading it.
		over = min(time.Second, time.Duration(p.progress.Read)*time.Second/time.Duration(rate)*3/4)
	}
	go func() { p.published <- c.out.Publish(ctx, p.messages, over) }()
}

// awaitPublish waits until a page is durable, and adds it to the progress of its backfill.
func (c *copier) awaitPublish(b *activeBackfill, p *pageBuffer) error {
	if p == nil {
		return nil
	}
	if err := <-p.published; err != nil { // Publish also returns when its context is canceled
		return fmt.Errorf("publishing rows of %s: %w", b.Table, err)
	}
	b.recordPublished(p)
	return nil
}

// recordPublished adds a page to the progress of a backfill.
func (b *Backfill) recordPublished(p *pageBuffer) {
	b.After = p.progress.Last
	b.Rows += int64(len(p.messages))
	b.SetFault(nil)
}

// ensureConnected returns the connection to the database, and opens it if necessary.
func (c *copier) ensureConnected(ctx context.Context) (source.Reader, error) {
	if c.reader == nil {
		reader, err := c.Source.Read(ctx)
		if err != nil {
			return nil, err
		}
		c.reader = withFormerNames(reader, c.Names)
	}
	return c.reader, nil
}

// disconnect closes the connection. The error is ignored, because the connection was only read
// from.
func (c *copier) disconnect() {
	if c.reader != nil {
		_ = c.reader.Close()
		c.reader = nil
	}

	c.turns = 0
	c.planned = plannedTables{}
}
