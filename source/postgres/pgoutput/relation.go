package pgoutput

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// relation is a table as described by its latest Relation message. The server sends a new message
// before the first row written after a schema change.
//
// Rows of a partition are sent under the OID of the partitioned table. Before the first one, the
// server sends a Relation message for that table and another for the partition. The messages do not
// say which is which, and the config file's table rules must not be applied to a partition. So the
// rules are evaluated only once a row or a truncate refers to the relation's OID.
type relation struct {
	message    relationMessage
	arrivalSeq uint64        // sequence number of its Relation message on this connection
	sentAt     pglogrepl.LSN // commit LSN of the transaction that had the message
	name       string        // in the transaction that commits at namedAt: see Names
	namedAt    pglogrepl.LSN
	// partitions lists the partitions whose rows were sent under this relation, including detached
	// ones (see leafOIDs).
	partitions []uint32
	// root is the OID under which the server last sent a row of this relation. For a partition,
	// that is the OID of the partitioned table; otherwise it is the relation's own OID.
	root            uint32
	resolved        bool  // the config file's table rules have been applied
	oldKeysVerified bool  // requireOldKeysInWAL has passed, and need not check again
	skipped         bool  // cached decision to skip the table's rows
	unreadable      error // cached reason why the table's rows cannot be decoded
	// decisionVersion is the SkipPolicy.DecisionVersion at which the fields `skipped` and
	// `unreadable` were cached. They are invalid once that version changes.
	decisionVersion uint64

	table   *source.Table // nil: no rule captures it, and its rows are ignored
	columns []column      // all columns, in tuple order
	last    int           // index of the last wanted column; decoding stops after it
	ignored []bool        // see ignoredColumnMask
	// defaulted holds the indexes in a decoded row whose old NULL proves nothing: see
	// Decoder.DefaultedColumns.
	defaulted []int
	// trackedInFull holds the indexes in a decoded row of the tracked columns that the replica
	// identity has. Their old NULL is a value, whatever the kind of the tuple.
	trackedInFull []int
}

// relationsByOID holds the tables and partitions that the server has described.
type relationsByOID map[uint32]*relation

// column is one column of a relation's tuples.
type column struct {
	name     string
	typeOID  uint32
	modifier int32
	identity bool // part of the replica identity
	rowIndex int  // index in the decoded row; -1 if the column is not wanted
	optional bool // see source.Table.Optional
	codec         // set if the column is wanted
}

// typeName is the name of a user-defined type in the WAL. For a domain it is the name
// of its base type. The schema of a built-in type is "".
type typeName struct{ schema, name string }

// relationMessage is a decoded Relation message.
type relationMessage struct {
	oid       uint32
	tableName string // schema.table
	identity  byte   // d default, n nothing, f full, i index
	columns   []column
}

func parseRelation(r *reader, charset Charset) relationMessage {
	m := relationMessage{oid: r.uint32()}
	schema := cmp.Or(charset.readName(r), "pg_catalog") // "" is the protocol's short form
	m.tableName = source.FullName(schema, charset.readName(r))
	m.identity = r.byte()

	n := int(r.uint16())
	for range n {
		flags := r.byte()
		name := charset.readName(r)
		typeOID := r.uint32()
		modifier := int32(r.uint32())
		if r.broken {
			break
		}
		m.columns = append(m.columns, column{name: name, typeOID: typeOID, modifier: modifier, identity: flags&1 != 0, rowIndex: -1})
	}
	return m
}

// setName discards all that the table rules have decided, if the name is new.
func (rel *relation) setName(name string) {
	if name == rel.name {
		return
	}

	*rel = relation{
		message:    rel.message,
		arrivalSeq: rel.arrivalSeq,
		sentAt:     rel.sentAt,
		name:       name,
		namedAt:    rel.namedAt,
		partitions: rel.partitions,
		root:       rel.root,
	}
}

// applyCaptureRules applies the configured capture rules to a table: it decides whether the table's
// rows are captured or skipped, and which columns are decoded.
func (d *Decoder) applyCaptureRules(ctx context.Context, rel *relation) error {
	name := rel.name
	if !d.Selector.Captures(name) {
		rel.resolved = true
		return nil
	}
	if d.Skipped == nil {
		return d.chooseColumnsToDecode(ctx, rel, name)
	}

	now := d.Skipped.DecisionVersion() // read first, so that a concurrent change expires the result
	if rel.unreadable != nil && rel.decisionVersion == now {
		return rel.unreadable
	}

	skipped, err := d.Skipped.ShouldSkipRowsOfTable(ctx, rel.message.oid, name)
	if err == nil && !skipped {
		err = d.chooseColumnsToDecode(ctx, rel, name)
	}

	rel.skipped = skipped
	rel.unreadable = nil
	rel.decisionVersion = now
	if kafkasync.ClassOf(err) == kafkasync.Stop {
		rel.unreadable = err
	}
	return err
}

// addPartitions adds partitions to rel.partitions. The server sends the rows of these partitions
// with the OID of rel, their partitioned table.
func (rel *relation) addPartitions(sel source.Selector, partitions []uint32) {
	for _, oid := range partitions {
		if oid == rel.message.oid || slices.Contains(rel.partitions, oid) {
			continue
		}

		rel.partitions = append(rel.partitions, oid)
		rel.oldKeysVerified = false
		if rel.table != nil && rel.needsOldValues(sel) {
			// Apply the table rules again. Each partition has its own replica identity, so a new
			// partition can change which old values the WAL lacks.
			rel.resolved = false
		}
	}
}

// needsOldValues reports whether old values matter beyond those of the key.
func (rel *relation) needsOldValues(sel source.Selector) bool {
	name := rel.table.Name
	return len(sel.ColumnsReferencingParents(name))+len(sel.TrackedColumns(name))+len(rel.columnsReadByStoreQueries(sel)) > 0
}

// isStillSkipped reports whether applyCaptureRules has decided to skip the relation's rows,
// and that decision is still valid.
func (rel *relation) isStillSkipped(policy SkipPolicy) bool {
	return rel.skipped && rel.decisionVersion == policy.DecisionVersion()
}

// chooseColumnsToDecode decides from the config file's table rules which columns of the relation to
// decode, and builds rel.table with these columns.
func (d *Decoder) chooseColumnsToDecode(ctx context.Context, rel *relation, name string) error {
	m := &rel.message
	columns := slicesx.Map(m.columns, func(c column) string { return c.name })
	primary, unknown := m.primaryKey(ctx, d.Catalog, d.Selector, name)

	var failed error // error of the catalog query
	wanted, primary, err := source.ChooseColumnsToDecode(d.Selector, name, source.Definition{Columns: columns, PrimaryKey: primary}, func() (source.Definition, error) {
		var now source.Definition
		now, failed = m.currentDefinition(ctx, d.Catalog, d.Selector, name)
		if unknown != nil {
			now.PrimaryKey = nil // the rows were written under an earlier key
		}
		return now, failed
	})
	if err != nil && failed == nil && unknown != nil {
		return unknown // an unknown primary key matters only if the rule names no key
	}
	if err != nil {
		return fmt.Errorf("choosing the columns of %s: %w", name, err)
	}

	wanted, optional := source.AppendOptionalColumns(d.Selector, name, wanted, columns, m.uniqueColumns()...)
	rel.columns = slices.Clone(m.columns) // another name may need other columns
	rel.last = -1
	types := make([]source.Type, len(wanted))

	for slot, want := range wanted {
		i := slices.Index(columns, want)
		if i < 0 {
			continue // the table had no such column when the rows were written
		}

		c := &rel.columns[i]
		c.rowIndex = slot
		c.optional = slot >= len(wanted)-optional
		types[slot] = c.sourceType(d.types)
		if c.codec, err = d.codecOf(ctx, c.typeOID); err != nil {
			return fmt.Errorf("inspecting column %q of %s: %w", want, name, err)
		}
		rel.last = max(rel.last, i)
	}

	rel.ignored = ignoredColumnMask(d.Selector, name, columns, primary)
	rel.table = &source.Table{Name: name, Columns: wanted, Types: types, PrimaryKey: primary, LacksOld: d.relations.walLacksOldValues(rel, d.Selector.ColumnsReferencingParents(name))}
	rel.table.Optional = optional
	rel.table.OldUnknown = slices.DeleteFunc(rel.columnsReadByStoreQueries(d.Selector), func(column string) bool { return !d.relations.walLacksOldValues(rel, []string{column}) })
	if unique := m.uniqueColumns(); len(rel.table.OldUnknown) > 0 && !d.relations.walLacksOldValues(rel, unique) {
		rel.table.Identity = unique
	}

	d.findUnloggedTrackedColumns(rel)
	if err := d.findDefaultedColumns(ctx, rel); err != nil {
		return fmt.Errorf("inspecting the defaults of %s: %w", name, err)
	}

	rel.resolved = true
	return nil
}

// columnsReadByStoreQueries returns the table's columns that the SQL queries of stores (synced
// search indexes or caches) read. The slice belongs to the caller.
func (rel *relation) columnsReadByStoreQueries(sel source.Selector) []string {
	return slices.Clone(sel.ColumnsReadByStores(rel.table.Name, rel.table.Columns))
}

// currentDefinition returns a table's definition from the catalog. If the table was dropped or has
// no primary key, the result has the last known key.
func (m *relationMessage) currentDefinition(ctx context.Context, catalog Catalog, sel source.Selector, name string) (source.Definition, error) {
	now, err := catalog.Describe(ctx, m.oid)
	now.PrimaryKey = source.DefaultKey(sel, name, now.PrimaryKey, now.IdentityIndex)
	if len(now.PrimaryKey) == 0 {
		now.PrimaryKey = catalog.NewestMatchingPrimaryKey(m.oid, nil)
	}
	return now, err
}

// requireOldKeysInWAL returns an error if the WAL lacks the key of old rows, which updates and
// deletes need. A row does not identify its partition, so the replica identities of all partitions
// are checked.
func (rels relationsByOID) requireOldKeysInWAL(rel *relation, sel source.Selector) error {
	if rel.oldKeysVerified {
		return nil
	}

	t := rel.table
	columns := ColumnsNeededFromOldRow(sel.Key(t.Name, t.PrimaryKey), t.PrimaryKey, t.Columns[:len(t.Columns)-t.Optional])
	for _, oid := range rels.leafOIDs(rel) {
		if err := rels[oid].message.requireInReplicaIdentity(t.Name, columns); err != nil {
			return err
		}
	}

	rel.oldKeysVerified = true
	return nil
}

// leafOIDs returns the OIDs of the relation's partitions, or its own OID if it
// has none. Each has its own replica identity. Detached partitions are omitted, because their key
// may have changed since.
func (rels relationsByOID) leafOIDs(rel *relation) []uint32 {
	present := slicesx.Filter(rel.partitions, func(oid uint32) bool { return rels[oid].root == rel.message.oid })
	if len(present) == 0 {
		return []uint32{rel.message.oid}
	}
	return present
}

// primaryKeyDiffers reports whether the table's primary key has changed since an earlier Relation
// message. If a partitioned table gets a new key, so do all its partitions. The caller can then
// forget the known partitions, because the server describes each one again before its next row.
func (m *relationMessage) primaryKeyDiffers(before *relationMessage) bool {
	was := before.identityColumns()
	is := m.identityColumns()
	return before.identity == 'd' && m.identity == 'd' && len(was) > 0 && !slices.Equal(was, is)
}

// identityColumns returns the columns of the replica identity, in the order of the table.
func (m *relationMessage) identityColumns() (names []string) {
	for _, c := range m.columns {
		if c.identity {
			names = append(names, c.name)
		}
	}
	return names
}

// uniqueColumns returns the columns of the replica identity, if that is a unique index. The index
// of a partitioned table is unique across its partitions.
func (m *relationMessage) uniqueColumns() []string {
	if m.identity == 'f' {
		return nil
	}
	return m.identityColumns()
}

// hasColumns reports whether the Relation message lists all of these columns.
func (m *relationMessage) hasColumns(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		return !slices.ContainsFunc(m.columns, func(c column) bool { return c.name == name })
	})
}

// walLacksOldValues reports whether the WAL lacks the old value of any of the columns.
func (rels relationsByOID) walLacksOldValues(rel *relation, columns []string) bool {
	return len(columns) > 0 && slices.ContainsFunc(rels.leafOIDs(rel), func(oid uint32) bool {
		return rels[oid].message.requireInReplicaIdentity("", columns) != nil
	})
}

// ColumnsNeededFromOldRow returns the columns whose old values a Kafka message needs if a row is
// deleted or its key changes: the message's key, and the columns of the primary key that are in its
// payload.
func ColumnsNeededFromOldRow(messageKey, primaryKey, payloadColumns []string) []string {
	columns := slices.Clone(messageKey)
	for _, name := range primaryKey {
		if slices.Contains(payloadColumns, name) && !slices.Contains(columns, name) {
			columns = append(columns, name)
		}
	}
	return columns
}

// requireInReplicaIdentity returns an error if the table's replica identity lacks one of the given
// columns, so that the WAL does not hold its old value. This happens if someone alters the replica
// identity after the table's capture has started.
func (m *relationMessage) requireInReplicaIdentity(name string, columns []string) error {
	if m.identity != 'd' && m.identity != 'i' || !slices.ContainsFunc(m.columns, func(c column) bool { return c.identity }) {
		// FULL includes all columns. Without a replica identity, the server rejects UPDATE and
		// DELETE on a published table.
		return nil
	}

	for _, c := range m.columns {
		if !c.identity && slices.Contains(columns, c.name) {
			return &kafkasync.Fault{
				Class: kafkasync.Stop, What: fmt.Sprintf("the replica identity of %s lacks column %q", name, c.name),
				Risk: "when a row is deleted or its key changes, the old key cannot be published",
				Fix: fmt.Sprintf("in the rule for %s, remove the column from key and payload, or set skip: true; "+
					"keep that edit until the pipeline has read the changes already in the WAL", quote.Name(name)),
			}
		}
	}
	return nil
}

// primaryKey returns the columns of the table's source.DefaultKey, in key order.
//
// The WAL alone is not enough. It lists the columns of the replica identity, but not in key order,
// and the replica identity need not be the primary key. So the key is read from the catalog. The
// catalog may be newer than the WAL, so the key is checked against the WAL where possible. The
// caller ignores a mismatch error if the table's configuration does not need the primary key.
func (m *relationMessage) primaryKey(ctx context.Context, catalog Catalog, sel source.Selector, name string) ([]string, error) {
	identity := m.identityColumns()
	if m.identity == 'd' && len(identity) < 2 {
		return identity, nil
	}

	now, err := catalog.Describe(ctx, m.oid)
	if err != nil {
		return nil, fmt.Errorf("reading the primary key of %s: %w", m.tableName, err)
	}

	key := source.DefaultKey(sel, name, now.PrimaryKey, now.IdentityIndex)
	switch { // the table was dropped, or has another key now
	case m.identity == 'd' && !slicesx.SameElements(key, identity):
		key = catalog.NewestMatchingPrimaryKey(m.oid, func(key []string) bool { return slicesx.SameElements(key, identity) })
	case len(key) == 0 || !m.hasColumns(key):
		// The current primary key is missing, or has columns that these rows lack, so look for an
		// earlier key whose columns they have. If there is none, decoding the table fails, unless
		// its configuration lists the key columns. The replica identity index is among the earlier
		// keys if the rule has got its own key since, and backfills then ignore the index.
		key = catalog.NewestMatchingPrimaryKey(m.oid, func(key []string) bool { return m.hasColumns(key) && !slices.Equal(key, now.IdentityIndex) })
	}

	if m.identity == 'd' && !slicesx.SameElements(key, identity) {
		return nil, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What: fmt.Sprintf("the WAL contains changes of %s that were written under an earlier primary key (columns %s), "+
				"whose column order is no longer known",
				m.tableName, strings.Join(identity, ", ")),
			Fix: fmt.Sprintf("list the key and payload columns explicitly in the rule for %s until these changes are published", quote.Name(m.tableName)),
		}
	}
	return key, nil
}
