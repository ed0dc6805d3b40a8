package backfill

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/source"
)

// copier reads rows from the database, and publishes them. Its memory and its connection are those of one run.
type copier struct {
	Config

	out    Outlet
	reader source.Reader // nil: not connected
	pages  [2]rows       // one is read while the other is published
}

// rows is one page on its way from the database to the outlet. Its memory is reused.
type rows struct {
	batch     source.Batch
	buf       route.Buffer
	messages  []kafkasync.Message
	progress  source.Progress
	full      bool       // more rows may follow
	published chan error // receives the result of publishing
}

// unreadError is the error of a page that could not be read.
type unreadError struct{ error }

func (e unreadError) Unwrap() error { return e.error }

// read fills p with the rows that follow the key after. It waits before, and not with the rows in hand: old ones could not be told from
// rows that were deleted meanwhile.
func (c *copier) read(ctx context.Context, b *active, after string, p *rows) error {
	p.progress = source.Progress{} // the last one may be of another table
	c.yield(ctx)
	limit := c.limit(b)
	page := source.Page{Table: b.Table, Where: b.Where, Indexed: b.searches(), Local: b.Why != Touched, After: after, Limit: limit}
	err := c.fetch(ctx, &b.Backfill, page, p)
	if err != nil {
		return fmt.Errorf("reading rows of %s: %w", b.Table, err)
	}
	p.full = p.progress.More || p.progress.Read >= limit
	b.Total, b.slow, b.failures = p.progress.Total, rest{}, 0
	if page.Indexed {
		b.searched += p.progress.Took
	}
	b.fits = fitting(p)
	b.resize(&p.progress, page.Indexed)
	return nil
}

// fetch reads a page and makes its messages. Their sequence numbers are reserved first, so that a change that is
// missing in the page has a higher one.
func (c *copier) fetch(ctx context.Context, one *Backfill, page source.Page, p *rows) error {
	page.Children = one.For != "" && c.Children != nil && c.Children(one.For)
	count := int64(page.Limit)
	if one.selects() {
		count *= 1 + route.MaxTouches // a row that is touched may touch others
	}
	first, err := c.out.Number(ctx, count)
	if err != nil {
		return err
	}
	reader, err := c.connected(ctx)
	if err != nil {
		return err
	}
	if p.progress, err = reader.Next(ctx, page, &p.batch); err != nil {
		return unreadError{err}
	}
	return c.route(ctx, one, first, p)
}

// total returns the approximate number of rows of a table.
func (c *copier) total(ctx context.Context, table string) (int64, error) {
	reader, err := c.connected(ctx)
	if err != nil {
		return 0, err
	}
	progress, err := reader.Next(ctx, source.Page{Table: table, Limit: 1}, &c.pages[0].batch)
	return progress.Total, err
}

// tableEnd is where a table ended at some time after a backfill had begun. See source.Ending.
type tableEnd struct {
	where, shape string
	notBefore    time.Time // of the next question: on a busy server, each takes as long as a page
}

// passedEnd reports whether the rows that a backfill has not read yet all came after it had begun. These have messages of their own, and a
// table may grow faster than the rate allows to follow it. It returns false if that is not known: the next page reports what is wrong.
func (c *copier) passedEnd(ctx context.Context, b *active) bool {
	reader, ok := c.reader.(source.Ending)
	began := time.Now()
	if !ok || b.selects() || began.Before(b.end.notBefore) {
		return false
	}
	var err error
	var next source.Progress
	met := &c.pages[0].batch
	if b.end.where == "" || b.end.shape != b.Shape {
		b.end.where, b.end.shape, err = reader.End(ctx, b.Table)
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

func (c *copier) route(ctx context.Context, one *Backfill, first int64, p *rows) (err error) {
	p.buf.Reset()
	p.messages = p.messages[:0]
	if one.selects() {
		err = c.routeTouched(ctx, one, p)
	} else {
		for i := 0; i < len(p.batch.Changes) && err == nil; i++ {
			p.messages, err = c.Router.Append(p.messages, &p.buf, &p.batch.Changes[i])
		}
	}
	if err != nil {
		return err
	}
	for i := range p.messages {
		m := &p.messages[i]
		m.Seq, m.For = first+int64(i), one.For
		// The changes of a gap may not have reached the replica from which a consumer loads its rows. So messages
		// keep their delay until it has passed since the backfill began, which was after the gap's end. The same may be true of a
		// row that was changed a moment ago.
		if (len(one.Gaps) == 0 && one.Why != Touched || time.Since(one.Began) > m.Delay) && !c.out.Changed(m) {
			m.Delay = 0
		}
	}
	return nil
}

// startPublish begins to publish a page.
func (c *copier) startPublish(ctx context.Context, b *active, p *rows) {
	p.published = make(chan error, 1)
	if len(p.messages) == 0 {
		p.published <- nil
		return
	}
	var over time.Duration
	if rate := c.rate(&b.Backfill); rate > 0 && b.Why != Refresh {
		// Less than the time until the rate allows the next page, so that publishing does not hold up reading.
		over = min(time.Second, time.Duration(p.progress.Read)*time.Second/time.Duration(rate)*3/4)
	}
	go func() { p.published <- c.out.Publish(ctx, p.messages, over) }()
}

// awaitPublish waits until a page is durable, and adds it to the progress of its backfill.
func (c *copier) awaitPublish(b *active, p *rows) error {
	if p == nil {
		return nil
	}
	count := int64(len(p.messages))
	if err := <-p.published; err != nil { // the result comes at the latest when ctx ends
		return fmt.Errorf("publishing rows of %s: %w", b.Table, err)
	}
	b.After = p.progress.Last
	b.SetFault(nil)
	b.Rows += count
	return nil
}

// connected returns the connection to the database, and opens it if there is none.
func (c *copier) connected(ctx context.Context) (source.Reader, error) {
	if c.reader == nil {
		reader, err := c.Source.Read(ctx)
		if err != nil {
			return nil, err
		}
		c.reader = reader
	}
	return c.reader, nil
}

// disconnect closes the connection. Its error does not matter: nothing was written through it.
func (c *copier) disconnect() {
	if c.reader != nil {
		_ = c.reader.Close()
		c.reader = nil
	}
}
