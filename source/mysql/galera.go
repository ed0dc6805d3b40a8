package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
)

// galeraMember describes a member of a Galera cluster. It is zero for any other server.
type galeraMember struct {
	on          bool
	sharesGTIDs bool   // wsrep_gtid_mode: all members give a replicated transaction the same GTID
	domain      uint32 // of those GTIDs
	view        string // changes whenever a member joins or leaves
	mark        galeraMark
}

// galeraMark is a point in the history of a Galera cluster. It means the same on every member.
type galeraMark struct {
	cluster gtid.UUID
	seqno   uint64
}

func parseGaleraMember(variables, status map[string]string) galeraMember {
	if variables["wsrep_on"] != "ON" {
		return galeraMember{}
	}
	// A member that has not joined yet reports a seqno of -1, which becomes 0.
	domain, _ := strconv.ParseUint(variables["wsrep_gtid_domain_id"], 10, 32)
	seqno, _ := strconv.ParseUint(status["wsrep_last_committed"], 10, 64)
	return galeraMember{
		on: true, sharesGTIDs: variables["wsrep_gtid_mode"] == "ON", domain: uint32(domain), view: status["wsrep_cluster_conf_id"],
		mark: galeraMark{parseUUIDOrZero(status["wsrep_cluster_state_uuid"]), seqno},
	}
}

func parseUUIDOrZero(text string) gtid.UUID {
	id, err := gtid.ParseUUID(text)
	if err != nil {
		return gtid.UUID{}
	}
	return id
}

// numbersAlone reports whether a GTID names a different transaction on each member.
func (m galeraMember) numbersAlone() bool { return m.on && !m.sharesGTIDs }

// markIfNeeded returns the member's mark if its GTIDs cannot serve as one.
func (m galeraMember) markIfNeeded() galeraMark {
	if !m.numbersAlone() {
		return galeraMark{}
	}
	return m.mark
}

// isInTouchWith reports whether two members belong to the same component of a cluster.
func (m galeraMember) isInTouchWith(other galeraMember) bool {
	return m.on && m.mark.cluster == other.mark.cluster && m.view == other.view
}

// markHistory keeps a mark that is five to ten minutes old, or else the oldest one known.
type markHistory struct {
	mu            sync.Mutex
	earlier, next galeraMark
	since         time.Time // when next was recorded
}

func (h *markHistory) record(m galeraMark, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case m.cluster != h.earlier.cluster:
		h.earlier, h.next, h.since = m, m, now
	case h.since.IsZero():
		h.next, h.since = m, now
	case now.Sub(h.since) >= 5*time.Minute:
		h.earlier, h.next, h.since = h.next, m, now
	}
}

func (h *markHistory) minutesAgo() galeraMark {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.earlier
}

// requireClusterReached returns an error unless the server has passed a mark. known is false if
// there is no mark, or the server is not a Galera member.
func requireClusterReached(ctx context.Context, c *session, mark galeraMark) (known bool, err error) {
	if mark == (galeraMark{}) {
		return false, nil
	}
	r, err := c.queryRole(ctx)
	switch {
	case err != nil || !r.galera.on:
		return false, err
	case r.cutOff != "":
		return true, r.noChangesFault(c.server.host)
	case r.galera.mark.cluster != mark.cluster:
		return true, serverMismatchFault(c.server.host, "it is a member of another Galera cluster")
	case r.galera.mark.seqno < mark.seqno:
		return true, lostTransactionsFault(fmt.Errorf("the server is at seqno %d, but the cluster had reached %d", r.galera.mark.seqno, mark.seqno))
	}
	return true, nil
}

var errOtherNumbering = errors.New("wsrep_gtid_mode is OFF")

// requireSameNumbering returns an error if the GTIDs of a checkpoint may name other transactions on
// this server. Without wsrep_gtid_mode, they are valid only in the binlog that they were read from,
// which a state transfer replaces.
func requireSameNumbering(ctx context.Context, c *session, r role, at position) error {
	o := at.origin
	switch {
	case o == nil, o.mark == (galeraMark{}) && !r.galera.numbersAlone():
		return nil
	case o.file == "" && !r.applies: // the only member
		return nil
	case at.wasReadFrom(c.server):
		if intact, err := binlogContinues(ctx, c, at); intact || isMissingPrivilege(err) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the checkpoint is not known to come from the binlog of %s, "+
			"and each member of the Galera cluster numbers transactions differently", c.server.host),
		Risk: "the changes since the last checkpoint", Err: errOtherNumbering,
		Fix: "run " + fixNewSlot + "; to avoid this, set wsrep_gtid_mode=ON on all members",
	}
}

// binlogContinues reports whether the binlog still has the checkpoint where it was read, or begins
// with it. If the binlog begins even later, the request for it reports the purge.
func binlogContinues(ctx context.Context, c *session, at position) (bool, error) {
	if at.origin.file == unreadFile {
		return true, nil
	}
	there, found, err := gtidsAt(ctx, c, at.origin.file, at.origin.offset)
	if err != nil || found {
		return found && there.Reached(at.maria), err
	}
	files, err := c.binlogFiles(ctx)
	if err != nil || len(files) == 0 {
		return false, err
	}
	there, found, err = gtidsAt(ctx, c, files[0].name, firstOffset)
	return found && there.Reached(at.maria), err
}

// gtidsAt returns the GTID position at an offset of a binlog file, if an event begins there.
func gtidsAt(ctx context.Context, c *session, file string, offset uint32) (at gtid.MariaPosition, found bool, err error) {
	rows, err := c.queryStrings(ctx, "reading the GTIDs of "+file, fmt.Sprintf("SELECT COALESCE(BINLOG_GTID_POS(%s, %d), 'none')", quoteStringLiteral(file), offset))
	if err != nil || rows[0][0] == "none" {
		return at, false, err
	}
	at, err = gtid.ParseMariaPosition(rows[0][0])
	return at, err == nil, err
}

// adaptToMember converts a position from another member of a Galera cluster with shared GTIDs.
// Writes that Galera does not replicate, as to Aria and MEMORY tables, get GTIDs in other domains.
// This member lacks those of the other, and would send its own from its very first binlog file. So
// these domains start with the file that has the shared GTID. Any other position is unchanged.
func adaptToMember(ctx context.Context, c *session, m galeraMember, at position) (position, error) {
	shared, ok := at.maria.Newest(m.domain)
	if !m.sharesGTIDs || !ok || at.wasReadFrom(c.server) {
		return at, nil
	}
	lacks, _, _, err := c.missingGTIDs(ctx, at.maria)
	if err != nil {
		return at, err
	}
	at.maria = at.maria.WithoutIDs(slices.DeleteFunc(lacks, func(id gtid.MariaID) bool { return id == shared }))
	files, err := c.binlogFiles(ctx)
	var start gtid.MariaPosition
	for i := len(files) - 1; i >= 0 && err == nil; i-- {
		if start, _, err = gtidsAt(ctx, c, files[i].name, firstOffset); start.TransactionsBehind(shared) > 0 {
			break
		}
	}
	if first, _ := start.Newest(m.domain); first.Sequence > shared.Sequence {
		return at, source.WrapInLostError(binlogPurgedFault(errors.New("missing GTIDs after " + shared.String())))
	}
	if isMissingPrivilege(err) {
		return at, nil
	}
	at.maria.AdvanceTo(start)
	return at, err
}
