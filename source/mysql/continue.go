package mysql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/gtid"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// continues checks that the server's log can be read on from a place: that it is the same log, has reached the place,
// and that nothing after the place is purged.
func (s *Source) continues(ctx context.Context, c *session, at place) error {
	switch {
	case at.kind == kindMariaDB && s.mariaDB():
		return continuesMariaDB(ctx, c, at)
	case at.kind == kindMySQL && !s.mariaDB():
		if !c.server.gtid {
			return &kafkasync.Fault{
				Class: kafkasync.Stop, What: fmt.Sprintf("the stored position contains GTIDs, but gtid_mode is not ON on the server at %s", c.server.host),
				Risk: "transactions without a GTID, because a GTID position cannot track them", Fix: fixGTIDs + " or run " + fixAnew,
			}
		}
		return continuesMySQL(ctx, c, at)
	case at.kind == kindFile && !s.mariaDB():
		return s.continuesFile(ctx, c, at.file)
	}
	return faults.OtherKind(s.cfg.Flavour, string(at.position()))
}

func continuesMySQL(ctx context.Context, c *session, from place) error {
	at := from.set
	rows, err := c.askTexts(ctx, "reading the binlog's GTID state", "SELECT @@global.gtid_executed, @@global.gtid_purged")
	if err != nil {
		return err
	}
	executed, err := gtid.ParseSet(rows[0][0])
	if err != nil {
		return fmt.Errorf("reading the binlog's GTID state: %w", err)
	}
	purged, err := gtid.ParseSet(rows[0][1])
	if err != nil {
		return fmt.Errorf("reading the binlog's GTID state: %w", err)
	}
	switch lacks := at.Minus(executed); {
	case lacks.Empty():
	case lacks.Names(c.server.uuid), from.readOn == c.server.uuid && !at.Meets(executed):
		// No other server brings it back what it wrote itself, and it gives these numbers to new transactions; or its log was reset.
		return ownLoss(lostFault(errors.New("missing GTIDs: " + lacks.String())))
	case !at.Meets(executed):
		return otherServerFault(c.server.host, "the server has none of the transactions that the pipeline has read")
	default:
		from.set = at.Minus(lacks)
		return &behindError{lostFault(errors.New("missing GTIDs: " + lacks.String())), c.server.host, uint64(lacks.Count()), from}
	}
	gone := purged.Minus(at)
	if gone.Empty() {
		return nil
	}
	if never, err := c.neverLogged(ctx, from, gone); err != nil || never {
		return err
	}
	return source.Lost(purgedFault(errors.New("missing GTIDs: " + gone.String())))
}

// continuesMariaDB cannot see whether the log is purged: the server reports that only when it is asked for its log.
func continuesMariaDB(ctx context.Context, c *session, from place) error {
	at := from.maria
	lacks, history, replicated, err := c.lacks(ctx, at)
	if err != nil || len(lacks) == 0 {
		return err
	}
	own, err := c.ownNumber(ctx)
	if err != nil {
		return err
	}
	var texts []string
	foreign, missing := true, uint64(0)
	for _, id := range lacks {
		texts = append(texts, id.String())
		foreign = foreign && !history.Knows(id)
		missing += replicated.Missing(id) // what applications write on this server brings it no closer
	}
	fault := lostFault(errors.New("missing GTIDs: " + strings.Join(texts, ",")))
	switch {
	case from.readOn == c.server.uuid && !slices.ContainsFunc(lacks, func(id gtid.MariaID) bool { return history.HasDomain(id.Domain) }):
		return &lostError{source.Lost(fault), true} // it has deleted the domains, or reset its log
	case slices.ContainsFunc(lacks, func(id gtid.MariaID) bool { return id.Server == own }):
		return ownLoss(fault) // as in continuesMySQL
	case foreign && len(lacks) == at.Len(): // also of a replica that has not applied the first transaction of its new primary
		fault = otherServerFault(c.server.host,
			"its binlog has no transactions from the servers that generated the GTIDs "+strings.Join(texts, ","))
	}
	if missing == 0 {
		if r, err := c.role(ctx, true); err != nil || r.unlogged != "" {
			return cmp.Or[error](err, appliedFault(c.server.host, r.unlogged))
		}
	}
	from.maria = at.Clone()
	for _, id := range lacks {
		if !from.maria.BackTo(replicated, id) {
			from = place{}
			break
		}
	}
	return &behindError{fault, c.server.host, missing, from}
}

// appliedFault returns the fault for a server that has applied more than was read, and has logged none of it.
func appliedFault(host, setting string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the server at %s applied transactions without writing them to its binlog, "+
			"so the pipeline cannot read them: %s is OFF", host, setting),
		Risk: "the changes made by the transactions that are missing from the binlog",
		Fix: "point the source URL at a server that has these transactions in its binlog; or " + inFile(setting+"=ON") +
			", and then run " + fixAnew,
	}
}

// ownNumber returns the number with which a MariaDB signs its transactions; 0 if others sign theirs with it, too, as in a Galera
// cluster.
func (c *session) ownNumber(ctx context.Context) (uint32, error) {
	const doing = "reading the server's server_id"
	rows, err := c.askTexts(ctx, doing, "SELECT @@global.server_id, (SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_VARIABLES WHERE VARIABLE_NAME = 'WSREP_ON')")
	if err != nil || rows[0][1] == "ON" {
		return 0, err
	}
	number, err := strconv.ParseUint(rows[0][0], 10, 32)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", doing, err)
	}
	return uint32(number), nil
}

// lacks returns which transactions of a position the log of a MariaDB lacks, what the log has ever held, and how far the server has
// applied what it got from others.
func (c *session) lacks(ctx context.Context, at gtid.MariaPosition) (ids []gtid.MariaID, history gtid.MariaHistory, replicated gtid.MariaPosition, err error) {
	rows, err := c.askTexts(ctx, "reading the binlog's GTID state", "SELECT @@global.gtid_binlog_state, @@global.gtid_slave_pos, @@global.log_slave_updates")
	if err != nil {
		return nil, history, replicated, err
	}
	if history, err = gtid.ParseMariaHistory(rows[0][0]); err != nil {
		return nil, history, replicated, fmt.Errorf("reading the binlog's GTID state: %w", err)
	}
	if replicated, err = gtid.ParseMariaPosition(rows[0][1]); err != nil {
		return nil, history, replicated, fmt.Errorf("reading the server's replication position: %w", err)
	}
	// A server knows where a domain ended, although its log lacks that, if it was made from a backup, or has not logged what it applied. It
	// sends its log from there. If the domain ended later than we have read, the log lacks what we still need.
	unlogged := rows[0][2] == "0"
	return slices.DeleteFunc(history.Lacks(at), func(id gtid.MariaID) bool {
		return (unlogged || !history.HasDomain(id.Domain)) && replicated.EndsWith(id)
	}), history, replicated, nil
}

func (s *Source) continuesFile(ctx context.Context, c *session, at offset) error {
	if at.server != c.server.uuid {
		return otherServerFault(c.server.host,
			fmt.Sprintf("its server_uuid is %s, but the stored binlog file and offset are valid only on %s", c.server.uuid, at.server))
	}
	files, err := c.logFiles(ctx)
	if err != nil {
		return err
	}
	if how := at.cutOff(files); how != "" {
		return ownLoss(lostFault(errors.New(how)))
	}
	if slices.ContainsFunc(files, func(f logFile) bool { return f.name == at.file }) {
		return nil
	}
	return source.Lost(purgedFault(errors.New("missing file: " + at.file)))
}

// wrote reports whether a position names transactions that the server itself has written. For a place in a file, continuesFile has
// looked at the files.
func (c *session) wrote(ctx context.Context, at place) (bool, error) {
	if at.kind != kindMariaDB {
		return at.set.Names(c.server.uuid), nil
	}
	own, err := c.ownNumber(ctx)
	return at.maria.Without(own).Len() < at.maria.Len(), err
}

// cutOff returns how a log shows that it ends before a place that it had; "" if it does not. A file that is purged says nothing.
func (o offset) cutOff(files []logFile) string {
	for _, f := range files {
		if f.name != o.file {
			continue
		}
		if f.size < uint64(o.at) {
			return fmt.Sprintf("the binlog file %s ends at offset %d, before the pipeline's position", f.name, f.size)
		}
		return ""
	}
	if len(files) == 0 {
		return ""
	}
	last := files[len(files)-1].name
	if order, err := o.compare(offset{server: o.server, file: last, at: firstOffset}); err != nil || order <= 0 {
		return ""
	}
	return fmt.Sprintf("there is no binlog file %s; the newest file is %s", o.file, last)
}
