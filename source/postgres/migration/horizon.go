package migration

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// A new data file may come from a TRUNCATE, which the WAL has, or from a rewrite, which it lacks.
// To tell them apart, even after a restart, takes two facts that the catalog does not keep: the
// xmin horizon of the stored definitions, and the transactions since then that have truncated each
// table.

// maxTruncates is how many truncates of one table are remembered. A forgotten one can only cause a
// needless gap.
const maxTruncates = 16

// horizon says how old the stored definitions are, and which logged truncates they do not show yet.
// It is stored as OLDEST,TABLE:XID,..., apart from the definitions, because it changes often. A "+"
// follows the XID of a reload.
type horizon struct {
	mu    sync.Mutex
	state source.MigrationState
	// oldest is the oldest transaction whose DDL the definitions may lack, or 0 if it is unknown.
	oldest int64
	// truncates holds the transactions that have truncated each table, the oldest first.
	truncates map[uint32][]truncate
	unsaved   bool
}

// truncate is a transaction that has truncated a whole table.
type truncate struct {
	xid      uint32
	reloaded bool // it has gone on to write rows to a partition
}

func (h *horizon) load(state source.MigrationState) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.state = state
	fields := strings.Split(string(state.DefinitionsHorizon()), ",")
	h.oldest, _ = strconv.ParseInt(fields[0], 10, 64) // 0 if none is stored

	for _, field := range fields[1:] {
		var table, xid uint32
		if _, err := fmt.Sscanf(field, "%d:%d", &table, &xid); err == nil {
			h.truncates[table] = append(h.truncates[table], truncate{xid: xid, reloaded: strings.HasSuffix(field, "+")})
		}
	}
}

// TableTruncated implements pgoutput.Observer.
func (h *horizon) TableTruncated(table, xid uint32) {
	h.mu.Lock()
	defer h.mu.Unlock()

	all := append(h.truncates[table], truncate{xid: xid})
	h.truncates[table] = all[max(0, len(all)-maxTruncates):]
	h.unsaved = true
}

// noteWrite records that a transaction has written a row to a partition of a table.
func (h *horizon) noteWrite(table, xid uint32) {
	h.mu.Lock()
	defer h.mu.Unlock()

	all := h.truncates[table]
	if last := len(all) - 1; last >= 0 && all[last] == (truncate{xid: xid}) {
		all[last].reloaded = true
		h.unsaved = true
	}
}

// SaveTruncates stores the new truncates. The stream calls it before its position passes them.
func (h *horizon) SaveTruncates(ctx context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.saveLocked(ctx)
}

// advance stores that the definitions show all files that a snapshot could see.
func (h *horizon) advance(ctx context.Context, s server.Snapshot) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	if s.OldestOpen != h.oldest {
		h.oldest = s.OldestOpen
		h.unsaved = true

		for table, all := range h.truncates {
			h.truncates[table] = slices.DeleteFunc(all, func(t truncate) bool { return s.HasEnded(t.xid) })
		}
		maps.DeleteFunc(h.truncates, func(_ uint32, all []truncate) bool { return len(all) == 0 })
	}
	return h.saveLocked(ctx)
}

func (h *horizon) saveLocked(ctx context.Context) error {
	if !h.unsaved {
		return nil
	}

	text := strconv.AppendInt(nil, h.oldest, 10)
	for _, table := range slices.Sorted(maps.Keys(h.truncates)) {
		for _, t := range h.truncates[table] {
			text = fmt.Appendf(text, ",%d:%d", table, t.xid)
			if t.reloaded {
				text = append(text, '+')
			}
		}
	}

	if err := h.state.SaveDefinitionsHorizon(ctx, source.Horizon(text)); err != nil {
		return err
	}

	h.unsaved = false
	return nil
}

func (h *horizon) oldestXID() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.oldest
}

// hasTruncated reports whether the WAL has a truncate of a table that the definitions may lack.
func (h *horizon) hasTruncated(table uint32) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.truncates[table]) > 0
}

// findTruncate returns the newest truncate of a table that the WAL has in one of some transactions.
func (h *horizon) findTruncate(table uint32, xids []uint32) (_ truncate, found bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, t := range slices.Backward(h.truncates[table]) {
		if slices.Contains(xids, t.xid) {
			return t, true
		}
	}
	return truncate{}, false
}
