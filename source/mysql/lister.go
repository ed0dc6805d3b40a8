package mysql

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// tableLister lists the captured tables for the monitor.
//
// A connection keeps the global privileges that its user had when it was opened. So the lister
// reuses one only while the binlog stands still, which a GRANT would end, and for a limited time,
// because a GRANT may be unlogged.
type tableLister struct {
	dialer   *server.Dialer
	server   server.Pinned
	selector source.Selector

	session   *server.Session // may be nil
	openedAt  time.Time
	binlogEnd binlog.File // before the session was opened
}

// list takes the end of the binlog, as far as it is known.
func (t *tableLister) list(ctx context.Context, binlogEnd binlog.File) (_ *capture.Listing, err error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()

	if t.session != nil && binlogEnd == t.binlogEnd && time.Since(t.openedAt) < redial.MaxAge {
		if l, err := t.query(ctx); err == nil { // the server may have closed the connection
			return l, nil
		}
	}

	t.disconnect()
	if t.session, err = t.server.Connect(ctx); err != nil {
		return nil, err
	}
	t.openedAt = time.Now()

	// While the server is busy, the connection would be kept in vain.
	if binlogEnd != t.binlogEnd {
		defer t.disconnect()
	}
	t.binlogEnd = binlogEnd

	return t.query(ctx)
}

func (t *tableLister) query(ctx context.Context) (l *capture.Listing, err error) {
	err = redial.WhileBusy(ctx, t.dialer.Pin(t.session).IsRunningQuery, func(ctx context.Context) (err error) {
		l, err = capture.List(ctx, t.session, t.selector)
		return err
	})
	if err != nil {
		t.disconnect()
	}
	return l, err
}

func (t *tableLister) disconnect() {
	if t.session != nil {
		t.session.Close()
		t.session = nil
	}
}
