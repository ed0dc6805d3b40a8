package mysql

import (
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
)

// tableListing is the result of asking the server for its tables: those that the config file
// captures, and where the binlog ended right afterwards. Each of these tables was created before
// end. If the stream reaches end without having seen a new table's CREATE TABLE, the table is older
// than the stream, and may have rows that the binlog does not deliver.
type tableListing struct {
	tables []string
	end    position
}

// takeTableListing lists the captured tables, and only then asks where the binlog ends.
func (s *Source) takeTableListing(ctx context.Context, c *session) (*tableListing, error) {
	tables, err := s.listCapturedTables(ctx, c)
	if err != nil {
		return nil, err
	}
	// MySQL commits in this order: binlog, InnoDB (the table is listed from now on), gtid_executed.
	// A listing between the last two steps shows a table whose GTID is still in gtid_owned. The
	// GTID only moves from gtid_owned to gtid_executed, so gtid_owned is read first.
	var owned gtid.Set
	if !s.mariaDB() && c.server.gtid {
		if owned, err = c.queryOwnedGTIDs(ctx); err != nil {
			return nil, err
		}
	}
	end, err := c.currentPosition(ctx, s.mariaDB())
	if err != nil {
		return nil, err
	}
	end.set = end.set.Union(owned)
	return &tableListing{tables, end}, nil
}

// queryOwnedGTIDs returns gtid_owned as a set.
func (c *session) queryOwnedGTIDs(ctx context.Context) (gtid.Set, error) {
	ids, err := c.queryCommittingGTIDs(ctx)
	if err != nil {
		return gtid.Set{}, err
	}
	for i, id := range ids {
		ids[i], _, _ = strings.Cut(id, "#")
	}
	set, err := gtid.ParseSet(strings.Join(ids, ","))
	if err != nil {
		return gtid.Set{}, fmt.Errorf("reading gtid_owned: %w", err)
	}
	return set, nil
}
