package capture

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// The WAL marks the primary key columns of a table, but not their order. It does not identify the
// key at all if the table has a different replica identity, or while a migration has dropped the
// key. The catalog cannot help if the table was dropped before its last changes were read. So the
// last known key is stored with each captured table, as a suffix of source.Coverage.ID:
// t16411.16385@742["tenant","id"]. The part before the key comes from publicationMembershipID.
// A replica identity index that is the default key counts as a primary key here.

// encodeCapturedTableID builds the ID under which a captured table is stored, from its
// publication membership ID and its primary key columns.
func encodeCapturedTableID(membership string, key []string) (string, error) {
	if len(key) == 0 {
		return membership, nil
	}

	order, err := json.Marshal(key)
	if err != nil {
		return "", fmt.Errorf("recording the primary key columns %q: %w", key, err)
	}
	return membership + string(order), nil
}

// primaryKeyOf returns the primary key columns in a captured table's stored ID, such as
// t16411.16385@742["id"], or nil if they are missing or malformed.
func primaryKeyOf(id string) []string {
	at := strings.IndexByte(id, '[')
	if at < 0 {
		return nil
	}

	var key []string
	if err := json.Unmarshal([]byte(id[at:]), &key); err != nil {
		return nil // malformed: treat the key as not known
	}
	return key
}

// primaryKeyHistory holds the current and former primary keys of each table. It outlives the
// stream.
type primaryKeyHistory struct {
	mu sync.Mutex
	// byTable lists each table's keys, newest last. The WAL may still contain rows with older keys.
	byTable map[uint32][][]string
	// goneAt holds the end of the WAL when a table was first missed.
	goneAt map[uint32]pglogrepl.LSN
}

func (h *primaryKeyHistory) setCurrentKey(tableOID uint32, key []string) {
	if len(key) == 0 {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	if h.byTable == nil {
		h.byTable = map[uint32][][]string{}
	}

	const maxOrders = 8
	others := slices.DeleteFunc(h.byTable[tableOID], func(other []string) bool { return slicesx.SameElements(other, key) })
	h.byTable[tableOID] = append(others[max(0, len(others)-maxOrders+1):], key)
}

// addIfUnknown adds a primary key to a table's history, unless a key with the same columns is
// there. Unlike setCurrentKey, it never reorders the history, so it suits a key that may be
// outdated.
func (h *primaryKeyHistory) addIfUnknown(table uint32, key []string) {
	if h.newestMatchingKey(table, func(known []string) bool { return slicesx.SameElements(known, key) }) == nil {
		h.setCurrentKey(table, key)
	}
}

// newestMatchingKey implements pgoutput.Catalog.NewestMatchingPrimaryKey. It returns nil on a nil
// receiver.
func (h *primaryKeyHistory) newestMatchingKey(table uint32, fits func(key []string) bool) []string {
	if h == nil {
		return nil
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	for _, key := range slices.Backward(h.byTable[table]) {
		if fits == nil || fits(key) {
			return key
		}
	}
	return nil
}

// forgetAllBut forgets the keys of the other tables, once no row of theirs can be read again.
func (h *primaryKeyHistory) forgetAllBut(present map[uint32]bool, endOfWAL, confirmed pglogrepl.LSN) {
	h.mu.Lock()
	defer h.mu.Unlock()

	goneAt := map[uint32]pglogrepl.LSN{}
	for oid := range h.byTable {
		switch at := cmp.Or(h.goneAt[oid], endOfWAL); {
		case present[oid]:
		case at <= confirmed:
			delete(h.byTable, oid)
		default:
			goneAt[oid] = at
		}
	}
	h.goneAt = goneAt
}

// loadPrimaryKeys loads the primary key definitions that are stored in Raft with the captured
// tables.
func (h *primaryKeyHistory) loadPrimaryKeys(captured []source.Coverage) {
	for _, c := range captured {
		key := primaryKeyOf(c.ID)
		h.setCurrentKey(parseOIDFromCapturedTableID(c.ID), key)
	}
}

// storePrimaryKeys stores the tables' current primary keys.
func (tr *Tracker) storePrimaryKeys(ctx context.Context, conn *pgx.Conn, found []catalog.Table) error {
	originalKeys, err := queryOriginalKeys(ctx, conn, found)
	if err != nil {
		return server.Classify(err, "checking for changed primary keys")
	}

	byOID := make(map[uint32]*catalog.Table, len(found))
	for i := range found {
		t := &found[i]
		byOID[t.OID] = t

		// If a key column was renamed, older rows in the WAL still use its original name.
		tr.keys.addIfUnknown(t.OID, originalKeys[t.OID])
		tr.keys.setCurrentKey(t.OID, t.DefaultKey(tr.selector))
	}

	before := tr.memory.CapturedTables()
	after := slices.Clone(before)

	for i := range after {
		c := &after[i]
		t := byOID[parseOIDFromCapturedTableID(c.ID)]
		if t == nil || len(t.DefaultKey(tr.selector)) == 0 {
			continue // the table, or its key, is gone
		}

		if c.ID, err = encodeCapturedTableID(membershipOf(c.ID), t.DefaultKey(tr.selector)); err != nil {
			return err
		}
	}

	if slices.Equal(before, after) {
		return nil
	}
	return tr.memory.SaveCapturedTables(ctx, after, nil)
}

// queryOriginalKeys returns the names that the primary key's columns had when the key was created,
// in key order. The index keeps these names when a column is renamed.
func queryOriginalKeys(ctx context.Context, conn *pgx.Conn, found []catalog.Table) (map[uint32][]string, error) {
	rows, _ := conn.Query(ctx, `SELECT i.indrelid, array_agg(a.attname::text ORDER BY a.attnum)
		FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indexrelid AND a.attnum <= i.indnkeyatts
		WHERE i.indisprimary AND i.indrelid = ANY($1::oid[]) GROUP BY i.indrelid`, catalog.OIDs(found)) // ForEachRow returns the error

	keys := make(map[uint32][]string, len(found))
	var oid uint32
	var names []string
	_, err := pgx.ForEachRow(rows, []any{&oid, &names}, func() error {
		keys[oid] = names
		names = nil // so that the next Scan does not overwrite the stored slice
		return nil
	})
	return keys, err
}
