package consumer

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/visibility"
)

// commits holds the queries for Config.Primary about the transactions of some messages.
type commits struct {
	visible string // all of them are visible
	settled string // each is either visible or unknown to the server
	newest  time.Time
}

// postgresCommitsSQL is true if no transaction meets a condition. It takes their IDs, their LSNs
// and the condition. IDs wrap around, so it compares their ages; the next ID has the age 0.
const postgresCommitsSQL = `SELECT NOT EXISTS (SELECT FROM unnest('{%s}'::xid[], '{%s}'::pg_lsn[]) t(id, lsn), pg_current_snapshot() s, ` +
	`LATERAL (SELECT age(id) > 0 AND lsn < pg_current_wal_insert_lsn(), ` +
	`age(id) <= age(pg_snapshot_xmax(s)::xid) OR id IN (SELECT pg_snapshot_xip(s)::xid)) c(known, hidden) WHERE %s)`

// commitsOf returns nil if the server can tell nothing about the transactions of messages. MariaDB,
// and MySQL without GTIDs, do not show whether a given transaction is visible.
func commitsOf(messages []kafkasync.Message) *commits {
	var c commits
	var xids, lsns, gtids []string
	last := &kafkasync.Message{}
	for i := range messages {
		m := &messages[i]
		if m.Pos == "" || m.Pos == last.Pos && m.Xid == last.Xid {
			continue
		}

		// Headers become SQL, so only well-formed positions count.
		last = m
		if m.Xid != 0 && postgresPos.MatchString(m.Pos) {
			xids = append(xids, fmt.Sprint(m.Xid))
			lsns = append(lsns, m.Pos)
		} else if _, err := gtid.ParseSet(m.Pos); err == nil {
			gtids = append(gtids, m.Pos)
		}

		c.newest = timex.Later(c.newest, m.Committed)
	}

	if len(xids) > 0 {
		ids := strings.Join(xids, ",")
		at := strings.Join(lsns, ",")
		c.visible = fmt.Sprintf(postgresCommitsSQL, ids, at, "hidden OR NOT known")
		c.settled = fmt.Sprintf(postgresCommitsSQL, ids, at, "hidden AND known")
		return &c
	}

	set, err := gtid.ParseSet(strings.Join(gtids, ","))
	if err != nil || set.Empty() {
		return nil
	}

	c.visible = "SELECT GTID_SUBSET('" + set.String() + "', @@GLOBAL.gtid_executed)"
	// gtid_owned lists the transactions that are committing, each followed by # and its session.
	c.settled = fmt.Sprintf("SELECT GTID_SUBSET('%[1]s', GTID_SUBTRACT('%[1]s', REGEXP_REPLACE(@@GLOBAL.gtid_owned, '#[0-9]+', '')))",
		set.String())
	return &c
}

// check asks the primary once. Normally that takes one query.
func (c *commits) check(ctx context.Context, primary func(context.Context, string) (bool, error)) (visibility.State, error) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()

	visible, err := primary(ctx, c.visible)
	if err == nil && !visible {
		var settled bool
		settled, err = primary(ctx, c.settled)
		if err == nil && !settled {
			return visibility.State{Running: true}, nil
		}
		if err == nil {
			visible, err = primary(ctx, c.visible) // a commit may have ended between the queries
		}
	}

	switch {
	case err != nil:
		return visibility.State{}, fmt.Errorf("asking Config.Primary whether transactions are visible: %w", err)
	case visible:
		return visibility.State{}, nil
	}
	return visibility.State{Unknown: true, Newest: c.newest}, nil
}
