package dump

import (
	"context"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// VerifyReadable briefly requests the binlog from a position. That is the only way to
// learn whether MariaDB still has it, and whether a file is damaged.
func (dm *Dumper) VerifyReadable(ctx context.Context, c *server.Session, at binlog.Position) error {
	d, err := dm.Start(ctx, c, at)
	if err != nil {
		return err
	}
	defer d.Close()

	select {
	case <-d.Queue.Filled:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	// The server sends a few header events even if it lacks the requested binlog, so wait another
	// second for an error.
	first := time.NewTimer(time.Second)
	defer first.Stop()

	for {
		_, more, err := d.Queue.Pop()
		if err != nil {
			return d.Classify(err)
		}
		if more {
			continue
		}

		select {
		case <-d.Queue.Filled:
		case <-first.C:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// FileCreatedAt returns when a binlog file was created, according to its first event.
func (dm *Dumper) FileCreatedAt(ctx context.Context, from *server.Session, file string) (at time.Time, err error) {
	d, err := dm.Start(ctx, from, binlog.Position{Kind: binlog.KindFile, File: binlog.FilePosition{File: file, Offset: binlog.FirstOffset}})
	if err != nil {
		return at, err
	}
	defer d.Close()

	for {
		e, ok, err := d.Queue.Pop()
		switch {
		case err != nil:
			return at, d.Classify(err)
		case ok && e.Header.EventType == replication.FORMAT_DESCRIPTION_EVENT:
			return e.Time(), nil
		case ok:
			continue
		}

		select {
		case <-d.Queue.Filled:
		case <-ctx.Done():
			return at, context.Cause(ctx)
		}
	}
}
