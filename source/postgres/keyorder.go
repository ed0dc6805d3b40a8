package postgres

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

// The log names the columns of a table's primary key, but not their order. It does not hold the key at all if the
// replica identity is another one, or while a migration has dropped the key. The catalog does not help with a table
// that was dropped before its last changes were read. So the last known key of a table is registered
// in the id of its coverage, after the membership: t16411.16385["tenant","id"].

// joinID returns the coverage id made of a membership and a primary key.
func joinID(membership string, key []string) (string, error) {
	if len(key) == 0 {
		return membership, nil
	}
	order, err := json.Marshal(key)
	if err != nil {
		return "", fmt.Errorf("recording the primary key columns %q: %w", key, err)
	}
	return membership + string(order), nil
}

// splitID splits a coverage id into membership and primary key. The key is nil if it is not known, or cannot be read.
func splitID(id string) (membership string, key []string) {
	at := strings.IndexByte(id, '[')
	if at < 0 {
		return id, nil
	}
	if err := json.Unmarshal([]byte(id[at:]), &key); err != nil {
		key = nil // written by another release, or by hand: treat the key as not known
	}
	return id[:at], key
}

// keyOrders holds the last known primary keys of each table, for the life of the process.
type keyOrders struct {
	mu      sync.Mutex
	byTable map[uint32][][]string // the last one is the newest; the log may still hold rows of the others
	places  map[uint32]string     // keyPlace.Numbers by table
}

func (o *keyOrders) set(table uint32, key []string) {
	if len(key) == 0 {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byTable == nil {
		o.byTable = map[uint32][][]string{}
	}
	const maxOrders = 8
	others := slices.DeleteFunc(o.byTable[table], func(other []string) bool { return sameSet(other, key) })
	o.byTable[table] = append(others[max(0, len(others)-maxOrders+1):], key)
}

// add is set for a key that may be older than the known ones: it leaves their order as it is.
func (o *keyOrders) add(table uint32, key []string) {
	if o.of(table, func(known []string) bool { return sameSet(known, key) }) == nil {
		o.set(table, key)
	}
}

// of is described at pgoutput.Catalog.LastKey. A nil keyOrders knows no key.
func (o *keyOrders) of(table uint32, fits func(key []string) bool) []string {
	if o == nil {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, key := range slices.Backward(o.byTable[table]) {
		if fits == nil || fits(key) {
			return key
		}
	}
	return nil
}

// loadKeys loads the keys that earlier runs have registered. It forgets the column numbers of the keys: another
// node may have led since, and registered later changes of them.
func (k *reconciler) loadKeys() {
	k.source.keys.forgetPlaces()
	for _, c := range k.memory.Covered() {
		_, key := splitID(c.ID)
		k.source.keys.set(coveredTable(c.ID), key)
	}
}

// registerKeys registers the present keys of the tables. If a table's rows have got other message keys, it records a
// gap up to the end of the log: consumers store these rows under the old keys.
func (k *reconciler) registerKeys(ctx context.Context, conn *pgx.Conn, found []table) error {
	places, err := queryKeyPlaces(ctx, conn, found)
	if err != nil {
		return classify(err, "checking for changed primary keys")
	}
	byOID := make(map[uint32]*table, len(found))
	for i := range found {
		t := &found[i]
		byOID[t.OID] = t
		k.source.keys.add(t.OID, places[t.OID].Names) // rows from before a column was renamed have these
		k.source.keys.set(t.OID, t.primaryKey())
	}
	before := k.memory.Covered()
	after := slices.Clone(before)
	var gaps []source.Gap
	for i := range after {
		c := &after[i]
		t := byOID[coveredTable(c.ID)]
		if t == nil || len(t.primaryKey()) == 0 {
			continue // the table, or its key, is gone
		}
		membership, old := splitID(c.ID)
		if c.ID, err = joinID(membership, t.primaryKey()); err != nil {
			return err
		}
		if k.source.keys.moved(t, old, places[t.OID]) && k.source.changesIDs(t, old) {
			if gaps, err = k.appendGap(ctx, conn, gaps, *c, causeMoved); err != nil {
				return err
			}
		}
	}
	if len(gaps) > 0 || !slices.Equal(before, after) {
		if err := k.memory.Cover(ctx, after, gaps); err != nil {
			return err
		}
	}
	k.source.keys.setPlaces(places)
	return nil
}

// appendGap appends the gap of a covered table whose rows have changed without a row change in the log. An empty table
// gets none: the log holds how its rows were removed.
func (k *reconciler) appendGap(ctx context.Context, conn *pgx.Conn, gaps []source.Gap, c source.Coverage, cause string) ([]source.Gap, error) {
	if c.Until != "" {
		return gaps, nil // its coverage is interrupted; the gap is recorded when it joins again
	}
	empty, err := isEmpty(ctx, conn, coveredTable(c.ID))
	if err != nil || empty {
		return gaps, err
	}
	return k.appendGapUntilNow(ctx, conn, gaps, c, cause)
}

// appendGapUntilNow appends a gap that ends at the end of the log.
func (k *reconciler) appendGapUntilNow(ctx context.Context, conn *pgx.Conn, gaps []source.Gap, c source.Coverage, cause string) ([]source.Gap, error) {
	end, err := endOfLog(ctx, conn) // after the migration, which is already visible in the catalog
	if err != nil {
		return gaps, err
	}
	k.source.log.WarnContext(ctx, "a table's rows or ids have changed, but the WAL does not contain the individual row changes; "+
		"recording a gap (missed changes)", "table", c.Table, "why", cause)
	return append(gaps, source.Gap{Table: c.Table, To: k.position(end), Cause: cause}), nil
}

// causeMoved is the cause of such a gap, as an operator reads it.
const causeMoved = "the table's primary key moved to another column, so its rows have new ids"

// keyPlace identifies the columns of a table's primary key.
type keyPlace struct {
	Numbers string // attribute numbers of the columns, which never change
	// Names are the column names from when the key was created, in key order. Its index keeps them when a column is renamed.
	Names []string
}

func queryKeyPlaces(ctx context.Context, conn *pgx.Conn, found []table) (map[uint32]keyPlace, error) {
	oids := make([]uint32, len(found))
	for i := range found {
		oids[i] = found[i].OID
	}
	rows, err := conn.Query(ctx, `SELECT i.indrelid, string_agg(i.indkey[a.attnum - 1]::text, ' ' ORDER BY i.indkey[a.attnum - 1]), array_agg(a.attname::text ORDER BY a.attnum)
		FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indexrelid AND a.attnum <= i.indnkeyatts
		WHERE i.indisprimary AND i.indrelid = ANY($1::oid[]) GROUP BY i.indrelid`, oids)
	if err != nil {
		return nil, err
	}
	places := make(map[uint32]keyPlace, len(found))
	var oid uint32
	var at keyPlace
	_, err = pgx.ForEachRow(rows, []any{&oid, &at.Numbers, &at.Names}, func() error {
		places[oid] = at
		at.Names = nil // the next row must not write into this one's array
		return nil
	})
	return places, err
}

// moved reports whether a table's primary key, which was old, now consists of other columns, and not just of renamed
// ones. It compares attribute numbers if setPlaces has stored them. For a change from before that it has only the names.
func (o *keyOrders) moved(t *table, old []string, now keyPlace) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if was, known := o.places[t.OID]; known {
		return was != now.Numbers
	}
	return len(old) > 0 && !sameSet(old, t.primaryKey()) && !sameSet(old, now.Names)
}

// setPlaces stores the attribute numbers of the keys.
func (o *keyOrders) setPlaces(places map[uint32]keyPlace) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.places == nil {
		o.places = map[uint32]string{}
	}
	for oid, at := range places {
		o.places[oid] = at.Numbers
	}
}

func (o *keyOrders) forgetPlaces() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.places = nil
}

// changesIDs reports whether the change of the primary key from old changes the columns in the table's messages, or their values.
func (s *Source) changesIDs(t *table, old []string) bool {
	columns, now := attributeNames(t.Columns), t.primaryKey()
	is, err := s.selector.Columns(t.Name, columns, now)
	if err != nil {
		return false // nothing of the table is published
	}
	if sameSet(old, now) { // another column has taken the name
		return slices.ContainsFunc(is, func(name string) bool { return slices.Contains(now, name) })
	}
	was, err := s.selector.Columns(t.Name, slices.Concat(columns, old), old)
	return err == nil && !sameSet(was, is)
}

func sameSet(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}
