package server

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// replicationHistory says which transactions a server has received from others.
type replicationHistory struct {
	server string
	gtids  string // "" if there are none
}

// queryReplicationHistory takes MariaDB's gtid_slave_pos, which RESET REPLICA ALL keeps.
func queryReplicationHistory(ctx context.Context, c *Session, slavePos string) (replicationHistory, error) {
	h := replicationHistory{server: c.Server.Identity, gtids: slavePos}

	var err error
	switch {
	case c.MariaDB:
	case c.Server.GTID:
		const sql = "SELECT GTID_SUBTRACT(@@global.gtid_executed, CONCAT(@@global.server_uuid, ':1-9223372036854775806'))"
		h.gtids, err = QueryRow[string](ctx, c, "checking whether the server was a replica", sql)
	default:
		h.gtids = "unknown"
	}

	return h, err
}

// rememberRole keeps the history of a server that is the primary.
func (d *Dialer) rememberRole(r Role) {
	switch {
	case r.Applies:
		d.lastPrimary.Store(nil)
	case r.IsPrimary():
		d.lastPrimary.Store(&r.history)
	}
}

func (d *Dialer) isReadOnlyPrimary(r Role) bool {
	last := d.lastPrimary.Load()
	return r.sourceless && r.CutOff == "" && (r.history.gtids == "" || last != nil && *last == r.history)
}

// ReadOnlyPrimaryFault returns a warning if the URL's only host is a primary that is read-only, and
// otherwise nil. The old primary looks the same after a switchover.
func (d *Dialer) ReadOnlyPrimaryFault(host string, r Role) *kafkasync.Fault {
	if len(d.Hosts) > 1 || !d.isReadOnlyPrimary(r) {
		return nil
	}

	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the primary at %s is read-only", host),
		Err:   source.ErrMayBeDemoted,
		Fix:   "during maintenance, no action is needed; after a switchover, point the source URL at the new primary",
	}
}
