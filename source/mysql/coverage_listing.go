package mysql

import (
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
)

// listing holds the captured tables that the server showed. If the binlog has the CREATE TABLE of
// one of them, that statement is before end. So a table that is still unregistered when the stream
// reaches end has rows that the binlog does not deliver.
type listing struct {
	tables []string
	end    position
}

// list lists the captured tables, and only then asks where the binlog ends.
func (s *Source) list(ctx context.Context, c *session) (*listing, error) {
	tables, err := s.captured(ctx, c)
	if err != nil {
		return nil, err
	}
	// MySQL commits in this order: binlog, InnoDB (the table is listed from now on), gtid_executed.
	// A listing between the last two steps shows a table whose GTID is still in gtid_owned. The
	// GTID only moves from gtid_owned to gtid_executed, so gtid_owned is read first.
	var owned gtid.Set
	if !s.mariaDB() && c.server.gtid {
		if owned, err = c.owned(ctx); err != nil {
			return nil, err
		}
	}
	end, err := c.currentPosition(ctx, s.mariaDB())
	if err != nil {
		return nil, err
	}
	end.set = end.set.Union(owned)
	return &listing{tables, end}, nil
}

// owned returns gtid_owned as a set.
func (c *session) owned(ctx context.Context) (gtid.Set, error) {
	ids, err := c.committing(ctx)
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
