package consumer

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// The bounds of AwaitReplica's polling interval. It starts short, because most replicas lag by
// milliseconds.
const (
	minReplicaPollInterval = 5 * time.Millisecond
	maxReplicaPollInterval = 200 * time.Millisecond
)

// AwaitReplica waits until the changes of all messages in batch are visible on a database server,
// or until ctx ends. It is for handlers that read from a replica. On a primary it returns at once.
// Note that with synchronous replication, a Postgres primary does not show a commit until the
// standby has confirmed it. AwaitReplica does not wait for that.
//
// Give ctx a timeout, and load from the primary when it expires: a failover may have lost a
// transaction, which then never becomes visible.
//
// ask runs a query on that server, with any driver. The query returns one row with one boolean:
//
//	func(ctx context.Context, query string) (seen bool, err error) {
//		err = db.QueryRowContext(ctx, query).Scan(&seen)
//		return seen, err
//	}
//
// MySQL without GTIDs gives binlog file positions, which are meaningless on a replica and cause an
// error. AwaitReplica ignores messages without a position: backfill messages, and touch messages
// whose rows were found with a database query.
func AwaitReplica(ctx context.Context, batch []kafkasync.Message, ask func(ctx context.Context, query string) (bool, error)) error {
	for _, pos := range logPositionsReplicaMustReach(batch) {
		query, err := SeenQuery(pos)
		if err != nil {
			return err
		}

		for pause := minReplicaPollInterval; ; pause = min(2*pause, maxReplicaPollInterval) {
			seen, err := ask(ctx, query)
			if err != nil {
				return fmt.Errorf("checking whether the database has reached position %s: %w", pos, err)
			}
			if seen {
				break
			}
			if !wait.For(ctx, pause) {
				return fmt.Errorf("waiting for the database to reach position %s: %w", pos, context.Cause(ctx))
			}
		}
	}
	return nil
}

// orderedPositionGroup identifies a group of messages whose WAL or binlog positions ascend within a
// batch. A replica applies them in that order, so it is enough to wait for the last position of
// each group. Delay messages carry older positions than the messages around them, so each
// delay forms a separate group.
type orderedPositionGroup struct {
	delay  time.Duration // 0 unless the message is a delay message
	domain string        // MariaDB replication domain; domains are applied in parallel
}

// delayOfPosition is Message.Delayed, also for a merged message that has a delay message's place.
func delayOfPosition(m *kafkasync.Message) time.Duration {
	if m.MergedDelay {
		return cmp.Or(m.Delayed, m.Delay)
	}
	return m.Delayed
}

// logPositionsReplicaMustReach returns the WAL or binlog positions that a replica must reach to
// have all changes in the batch. For MySQL, that is a single GTID set. For Postgres and MariaDB,
// the messages are split into groups with ascending positions, and each group's last position is
// returned.
func logPositionsReplicaMustReach(batch []kafkasync.Message) (positions []string) {
	at := map[orderedPositionGroup]int{} // the index in positions
	for i := range batch {
		m := &batch[i]
		// Skip backfill messages, which have no position. Also skip MySQL positions, which contain
		// a colon: they are combined into one GTID set after this loop.
		if m.Pos == "" || strings.Contains(m.Pos, ":") {
			continue
		}

		one := orderedPositionGroup{delay: delayOfPosition(m)}
		if parts := mariaDBPos.FindStringSubmatch(m.Pos); parts != nil {
			one.domain = parts[1]
		}

		n, known := at[one]
		if !known {
			n = len(positions)
			at[one] = n
			positions = append(positions, "")
		}
		positions[n] = m.Pos
	}

	if gtids := gtidSetReplicaMustReach(batch); gtids != "" {
		positions = append(positions, gtids)
	}
	return positions
}

// gtidSetReplicaMustReach returns the set of MySQL GTIDs in batch that a replica must have applied.
// The last GTID alone is not enough, because a replica may apply transactions out of order
// (replica_preserve_commit_order=OFF).
//
// If the batch spans a failover, the old primary's GTIDs are left out. Either they were applied
// before the new primary's transactions, or the failover lost them and the wait would never end.
func gtidSetReplicaMustReach(batch []kafkasync.Message) string {
	primary := map[time.Duration]string{} // the server UUID of the last GTID, by message delay
	for i := range batch {
		if server, _, found := strings.Cut(batch[i].Pos, ":"); found {
			primary[delayOfPosition(&batch[i])] = server
		}
	}

	var gtids []string
	for i := range batch {
		m := &batch[i]
		if !strings.Contains(m.Pos, ":") {
			continue
		}
		if _, err := gtid.ParseSet(m.Pos); err != nil {
			return m.Pos // a binlog file position, which SeenQuery rejects
		}
		if strings.HasPrefix(m.Pos, primary[delayOfPosition(m)]+":") {
			gtids = append(gtids, m.Pos)
		}
	}

	all := strings.Join(gtids, ",")
	if set, err := gtid.ParseSet(all); err == nil {
		return set.String() // much shorter in AwaitReplica's error
	}
	return all
}

// positionAfter returns the position for a message that is appended to earlier. With it,
// AwaitReplica waits for pos, and also for any later position of the earlier messages.
func positionAfter(earlier []kafkasync.Message, pos string) string {
	server, _, isMySQL := strings.Cut(pos, ":")
	domain, _, hasDomain := strings.Cut(pos, "-")

	for i := range slices.Backward(earlier) {
		switch m := &earlier[i]; {
		case m.Pos == "" || delayOfPosition(m) > 0:
		case isMySQL && strings.HasPrefix(m.Pos, server+":"): // no GTID implies another of its server
			return pos
		case isMySQL, !hasDomain, strings.HasPrefix(m.Pos, domain+"-"):
			return m.Pos
		}
	}
	return pos
}

// The formats of the pos header for Postgres (an LSN) and MariaDB (a GTID).
var (
	postgresPos = regexp.MustCompile(`^[0-9A-F]{1,8}/[0-9A-F]{1,8}$`)
	mariaDBPos  = regexp.MustCompile(`^([0-9]+)-[0-9]+-([0-9]+)$`)
)

// SeenQuery returns a query that tells whether the transaction at pos is visible on the server that
// runs it, a replica or a primary. The query returns one row with one boolean. The form of pos says
// whether it is for Postgres, MySQL or MariaDB.
func SeenQuery(pos string) (string, error) {
	switch {
	case postgresPos.MatchString(pos):
		// After a promotion the last replayed LSN stops advancing, so use it only during recovery.
		return "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() > '" + pos + "'::pg_lsn ELSE true END", nil
	case mariaDBPos.MatchString(pos):
		parts := mariaDBPos.FindStringSubmatch(pos)
		return "SELECT CAST(SUBSTRING_INDEX(REGEXP_SUBSTR(@@GLOBAL.gtid_current_pos, '(?<![0-9-])" + parts[1] +
			"-[0-9]+-[0-9]+'), '-', -1) AS UNSIGNED) >= " + parts[2], nil
	}

	if set, err := gtid.ParseSet(pos); err == nil && !set.Empty() {
		return "SELECT GTID_SUBSET('" + set.String() + "', @@GLOBAL.gtid_executed)", nil
	}

	return "", fmt.Errorf("consumer: %q is not a valid replication position: "+
		"expected an LSN or GTID such as 0/16B3748, 3e11fa47-71ca-11e1-9e33-c80aa9429562:23 or 0-1-100", pos)
}
