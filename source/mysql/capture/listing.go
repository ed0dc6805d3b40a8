package capture

import (
	"context"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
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

	end, err := EndOfBinlog(ctx, c)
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

// EndOfBinlog returns a position that includes every transaction which a query has seen so far.
//
// MySQL commits in three steps: it writes the binlog, commits in InnoDB, and moves the GTID from
// gtid_owned to gtid_executed. A transaction is visible after the second step, so its GTID may be
// in either variable. gtid_owned is read first, so that a GTID that moves between the two reads is
// not missed.
func EndOfBinlog(ctx context.Context, c *server.Session) (end binlog.Position, err error) {
	var owned gtid.Set
	if !c.MariaDB && c.Server.GTID {
		if owned, err = queryOwnedGTIDs(ctx, c); err != nil {
			return end, err
		}
	}

	end, err = c.CurrentPosition(ctx)
	end.Set = end.Set.Union(owned)
	return end, err
}

// queryOwnedGTIDs returns gtid_owned as a set.
func queryOwnedGTIDs(ctx context.Context, c *server.Session) (set gtid.Set, err error) {
	ids, err := c.QueryCommittingGTIDs(ctx)
	if err != nil {
		return set, err
	}

	for i, id := range ids {
		ids[i], _, _ = strings.Cut(id, "#")
	}
	set, err = gtid.ParseSet(strings.Join(ids, ","))
	return set, server.Classify(err, "reading gtid_owned")
}
