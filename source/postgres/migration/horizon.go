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

// maxTruncates is how many truncates of one table are remembered. A forgotten one can only cause a
// needless gap.
const maxTruncates = 16

// horizon says how old the stored definitions are, and which logged truncates they do not show yet.
// It is stored as OLDEST,TABLE:XID,..., apart from the definitions, because it changes often.
type horizon struct {
	mu    sync.Mutex
	state source.MigrationState
	// oldest is the oldest transaction whose DDL the definitions may lack, or 0 if it is unknown.
	oldest int64
	// truncates holds the transactions that have truncated each table, the oldest first.
	truncates map[uint32][]uint32
	unsaved   bool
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
			h.truncates[table] = append(h.truncates[table], xid)
		}
	}
}

// TableTruncated implements pgoutput.Observer.
func (h *horizon) TableTruncated(table, xid uint32) {
	h.mu.Lock()
	defer h.mu.Unlock()

	all := append(h.truncates[table], xid)
	h.truncates[table] = all[max(0, len(all)-maxTruncates):]
	h.unsaved = true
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

		for table, xids := range h.truncates {
			h.truncates[table] = slices.DeleteFunc(xids, s.HasEnded)
		}
		maps.DeleteFunc(h.truncates, func(_ uint32, xids []uint32) bool { return len(xids) == 0 })
	}
	return h.saveLocked(ctx)
}

func (h *horizon) saveLocked(ctx context.Context) error {
	if !h.unsaved {
		return nil
	}

	text := strconv.AppendInt(nil, h.oldest, 10)
	for _, table := range slices.Sorted(maps.Keys(h.truncates)) {
		for _, xid := range h.truncates[table] {
			text = fmt.Appendf(text, ",%d:%d", table, xid)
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

// hasTruncated reports whether the WAL has a truncate of the table in one of some transactions.
func (h *horizon) hasTruncated(table uint32, xids []uint32) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.truncates[table], func(xid uint32) bool { return slices.Contains(xids, xid) })
}
