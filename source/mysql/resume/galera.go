package resume

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// requireClusterReached returns an error unless the server has passed a mark. known is false if
// there is no mark, or the server is not a Galera member.
func requireClusterReached(ctx context.Context, c *server.Session, mark binlog.GaleraMark) (known bool, err error) {
	if mark == (binlog.GaleraMark{}) {
		return false, nil
	}

	r, err := c.QueryRole(ctx)
	switch {
	case err != nil || !r.Galera.On:
		return false, err
	case r.CutOff != "":
		return true, r.NoChangesFault(c.Server.Host)
	case r.Galera.Mark.Cluster != mark.Cluster:
		return true, server.MismatchFault(c.Server.Host, "it is a member of another Galera cluster")
	case r.Galera.Mark.Seqno < mark.Seqno:
		return true, server.LostTransactionsFault(fmt.Errorf("the server is at seqno %d, but the cluster had reached %d", r.Galera.Mark.Seqno, mark.Seqno))
	}

	return true, nil
}

var errOtherNumbering = errors.New("wsrep_gtid_mode is OFF")

// requireSameNumbering returns an error if the GTIDs of a checkpoint may name other transactions on
// this server. Without wsrep_gtid_mode, they are valid only in the binlog that they were read from,
// which a state transfer replaces.
func requireSameNumbering(ctx context.Context, c *server.Session, r server.Role, at binlog.Position) error {
	o := at.Origin
	switch {
	case o == nil, o.Mark == (binlog.GaleraMark{}) && !r.Galera.NumbersAlone():
		return nil
	case o.File == "" && !r.Applies: // the only member
		return nil
	case at.WasReadFrom(c.Server.UUID):
		if intact, err := binlogContinues(ctx, c, at); intact || server.IsMissingPrivilege(err) {
			return nil
		} else if err != nil {
			return err
		}
	}

	return new(kafkasync.Fault{
		Class: kafkasync.Stop,
		What: fmt.Sprintf("the checkpoint is not known to come from the binlog of %s, "+
			"and each member of the Galera cluster numbers transactions differently", c.Server.Host),
		Risk: "the changes since the last checkpoint",
		Err:  errOtherNumbering,
	}).WithFix("run " + step.Command(server.FixNewSlot) + "; to avoid this, set wsrep_gtid_mode=ON on all members")
}

// binlogContinues reports whether the binlog still has the checkpoint where it was read, or begins
// with it. If the binlog begins even later, the request for it reports the purge.
func binlogContinues(ctx context.Context, c *server.Session, at binlog.Position) (bool, error) {
	if at.Origin.File == binlog.UnreadFile {
		return true, nil
	}

	there, found, err := gtidsAt(ctx, c, at.Origin.File, at.Origin.Offset)
	if err != nil || found {
		return found && there.Reached(at.Maria), err
	}

	files, err := c.BinlogFiles(ctx)
	if err != nil || len(files) == 0 {
		return false, err
	}

	there, found, err = gtidsAt(ctx, c, files[0].Name, binlog.FirstOffset)
	return found && there.Reached(at.Maria), err
}

// gtidsAt returns the GTID position at an offset of a binlog file, if an event begins there.
func gtidsAt(ctx context.Context, c *server.Session, file string, offset uint32) (at gtid.MariaPosition, found bool, err error) {
	text, err := server.QueryRow[string](ctx, c, "reading the GTIDs of "+file,
		fmt.Sprintf("SELECT COALESCE(BINLOG_GTID_POS(%s, %d), 'none')", server.QuoteText(file), offset))
	if err != nil || text == "none" {
		return at, false, err
	}

	at, err = gtid.ParseMariaPosition(text)
	return at, err == nil, err
}

// adaptToMember converts a position from another member of a Galera cluster with shared GTIDs.
// Writes that Galera does not replicate, as to Aria and MEMORY tables, get GTIDs in other domains.
// This member lacks those of the other, and would send its own from its very first binlog file. So
// these domains start with the file that has the shared GTID. Any other position is unchanged.
func adaptToMember(ctx context.Context, c *server.Session, m server.GaleraMember, at binlog.Position) (binlog.Position, error) {
	shared, ok := at.Maria.Newest(m.Domain)
	if !m.SharesGTIDs || !ok || at.WasReadFrom(c.Server.UUID) {
		return at, nil
	}

	state, err := c.QueryMariaState(ctx)
	if err != nil {
		return at, err
	}
	at.Maria = at.Maria.WithoutIDs(slices.DeleteFunc(state.Missing(at.Maria), func(id gtid.MariaID) bool { return id == shared }))

	files, err := c.BinlogFiles(ctx)
	var start gtid.MariaPosition
	for i := len(files) - 1; i >= 0 && err == nil; i-- {
		if start, _, err = gtidsAt(ctx, c, files[i].Name, binlog.FirstOffset); start.TransactionsBehind(shared) > 0 {
			break
		}
	}

	if first, _ := start.Newest(m.Domain); first.Sequence > shared.Sequence {
		return at, source.WrapInLostError(server.BinlogPurgedFault(errors.New("missing GTIDs after " + shared.String())))
	}
	if server.IsMissingPrivilege(err) {
		return at, nil
	}

	at.Maria.AdvanceTo(start)
	return at, err
}
