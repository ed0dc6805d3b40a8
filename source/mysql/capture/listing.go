package capture

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Listing holds the captured tables that exist on the server, and the end position of the
// binlog right after they were listed. The position shows whether a new table is older than the
// stream: it is if the stream gets there without reading the table's CREATE TABLE. Such a table may
// have rows that the binlog will not deliver.
type Listing struct {
	Tables []string
	End    binlog.Position
}

// List lists the captured tables, and only then asks where the binlog ends.
func List(ctx context.Context, c *server.Session, selector source.Selector) (*Listing, error) {
	tables, err := catalog.CapturedNames(ctx, c, selector)
	if err != nil {
		return nil, err
	}

	end, err := c.EndOfBinlog(ctx)
	if err != nil {
		return nil, err
	}
	return &Listing{tables, end}, nil
}

// findViews returns the names that belong to views or sequences. It asks the server only about
// those that are not among the listed tables.
func findViews(ctx context.Context, prober rowProber, names, listed []string) (views []string, err error) {
	isTable := slicesx.Set(listed)

	for _, name := range slicesx.Filter(names, func(name string) bool { return !isTable[name] }) {
		isView, err := prober.IsView(ctx, name)
		if err != nil {
			return nil, err
		}
		if isView {
			views = append(views, name)
		}
	}

	return views, nil
}
