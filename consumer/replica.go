package consumer

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/gtid"
	"github.com/kafkasync/kafkasync/internal/wait"
)

// How long AwaitReplica waits between two queries. It begins with a short wait, because most replicas are milliseconds behind.
const (
	askMin = 5 * time.Millisecond
	askMax = 200 * time.Millisecond
)

// AwaitReplica waits until the changes of all messages in batch are visible on a database server, or until ctx ends. It is for
// handlers that read from a replica. On a primary it returns at once, even if synchronous replication delays a commit of
// Postgres, which is then not visible until the standby has confirmed it.
//
// Give ctx a timeout, and load from the primary when it expires: a failover may have lost a transaction, which then never becomes
// visible.
//
// ask runs a query on that server, with any driver. The query returns one row with one boolean:
//
//	func(ctx context.Context, query string) (seen bool, err error) {
//		err = db.QueryRowContext(ctx, query).Scan(&seen)
//		return seen, err
//	}
//
// MySQL without GTIDs gives binlog file positions, which are meaningless on a replica and cause an error. Messages without a position
// are not waited for: those of a backfill, including a backfill that looks up the rows that a change touches.
func AwaitReplica(ctx context.Context, batch []kafkasync.Message, ask func(ctx context.Context, query string) (bool, error)) error {
	for _, pos := range newestPositions(batch) {
		query, err := SeenQuery(pos)
		if err != nil {
			return err
		}
		for pause := askMin; ; pause = min(2*pause, askMax) {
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

// series is a part of a batch in which positions only grow, and which replicas apply in order: the last position includes all others.
type series struct {
	delay  time.Duration // 0: instant messages
	domain string        // of MariaDB, whose replicas apply domains side by side; else ""
}

// newestPositions returns the last position of each series in batch, and the GTIDs of MySQL.
func newestPositions(batch []kafkasync.Message) (positions []string) {
	at := map[series]int{} // the index in positions
	for i := range batch {
		m := &batch[i]
		if m.Pos == "" || strings.Contains(m.Pos, ":") { // the message of a backfill, which has read the row from the primary; or MySQL
			continue
		}
		one := series{delay: m.Delayed}
		if parts := mariaDBPos.FindStringSubmatch(m.Pos); parts != nil {
			one.domain = parts[1]
		}
		n, known := at[one]
		if !known {
			n = len(positions)
			at[one], positions = n, append(positions, "")
		}
		positions[n] = m.Pos
	}
	if gtids := newestGTIDs(batch); gtids != "" {
		positions = append(positions, gtids)
	}
	return positions
}

// newestGTIDs returns all GTIDs of MySQL in batch as one set, because a replica may apply transactions in another order
// (replica_preserve_commit_order=OFF). It leaves out those of an earlier primary: a replica that has the transactions of the next one has
// them too, unless the failover lost them, and then no server ever shows them.
func newestGTIDs(batch []kafkasync.Message) string {
	primary := map[time.Duration]string{} // the UUID in the last GTID, by the delay of the messages
	for i := range batch {
		if server, _, found := strings.Cut(batch[i].Pos, ":"); found {
			primary[batch[i].Delayed] = server
		}
	}
	var gtids []string
	for i := range batch {
		m := &batch[i]
		if !strings.Contains(m.Pos, ":") {
			continue
		}
		if _, err := gtid.ParseSet(m.Pos); err != nil {
			return m.Pos // a place in a file of the log, which SeenQuery refuses
		}
		if strings.HasPrefix(m.Pos, primary[m.Delayed]+":") {
			gtids = append(gtids, m.Pos)
		}
	}
	all := strings.Join(gtids, ",")
	if set, err := gtid.ParseSet(all); err == nil {
		return set.String() // far shorter, for the error of AwaitReplica
	}
	return all
}

// The forms of the header pos that a replica can be asked for, beside the GTIDs of MySQL.
var (
	postgresPos = regexp.MustCompile(`^[0-9A-F]{1,8}/[0-9A-F]{1,8}$`)
	mariaDBPos  = regexp.MustCompile(`^([0-9]+)-[0-9]+-([0-9]+)$`)
)

// SeenQuery returns a query that tells whether the transaction at pos is visible on the server that runs it, a replica or a
// primary. The query returns one row with one boolean. The form of pos says whether it is for Postgres, MySQL or MariaDB.
func SeenQuery(pos string) (string, error) {
	switch {
	case postgresPos.MatchString(pos):
		// After a promotion, the server's last replayed LSN stays where it was, so it counts only during recovery.
		return "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() > '" + pos + "'::pg_lsn ELSE true END", nil
	case mariaDBPos.MatchString(pos):
		parts := mariaDBPos.FindStringSubmatch(pos)
		return "SELECT CAST(SUBSTRING_INDEX(REGEXP_SUBSTR(@@GLOBAL.gtid_current_pos, '(?<![0-9-])" + parts[1] +
			"-[0-9]+-[0-9]+'), '-', -1) AS UNSIGNED) >= " + parts[2], nil
	}
	if set, err := gtid.ParseSet(pos); err == nil && !set.Empty() {
		return "SELECT GTID_SUBSET('" + set.String() + "', @@GLOBAL.gtid_executed)", nil
	}
	return "", fmt.Errorf("consumer: %q is not a valid replication position: expected an LSN or GTID such as 0/16B3748, 3e11fa47-71ca-11e1-9e33-c80aa9429562:23 or 0-1-100", pos)
}
