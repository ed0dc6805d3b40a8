package resume

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// maxEventsBeforeStop bounds the unread events among which isRenamedOrigin looks for a shutdown.
const maxEventsBeforeStop = 100

// isRenamedOrigin reports whether a MariaDB server is the one from which the checkpoint was read,
// although its identity has changed, as that of a recreated container does.
//
// The identity cannot omit the host name: nothing else tells a server from a copy of its disk,
// which may lack the last commits. The binlog proves more. If the server has written the
// checkpoint's transaction at the same offset, and a clean shutdown follows, it has lost nothing.
// Any error proves nothing, so that the server counts as another one.
func isRenamedOrigin(ctx context.Context, c *server.Session, at binlog.Position) bool {
	read := at.Origin
	if at.Kind != binlog.KindMariaDB || read.File == "" || read.File == binlog.UnreadFile || at.WasReadFrom(c.Server.UUID) {
		return false
	}

	// A replica's binlog can have the same offsets, but has the GTIDs of another server_id.
	own, err := ownServerID(ctx, c)
	if err != nil || own == 0 || at.Maria.WithoutServer(own).DomainCount() > 0 {
		return false
	}

	there, found, err := gtidsAt(ctx, c, read.File, read.Offset)
	if err != nil || !found || !there.Reached(at.Maria) {
		return false
	}

	type event struct{ File, Offset, Type, ServerID string }
	statement := fmt.Sprintf("SHOW BINLOG EVENTS IN %s FROM %d LIMIT %d", server.QuoteText(read.File), read.Offset, maxEventsBeforeStop)
	events, err := server.Query[event](ctx, c, "looking for a shutdown in "+read.File, statement)

	return err == nil && slices.ContainsFunc(events, func(e event) bool {
		return e.Type == "Stop" && e.ServerID == strconv.FormatUint(uint64(own), 10)
	})
}
