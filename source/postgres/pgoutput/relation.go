package pgoutput

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// relation is a table as the last Relation message described it. The server
// sends a new one before the first row that was written under another schema.
//
// Rows of a partition are sent under the oid of the partitioned table. Before the first one the server describes
// the partitioned table, then the partition, although no row is sent under the partition's own oid. So the
// rules are evaluated only at a relation's first row or truncate.
type relation struct {
	message    relationMessage
	arrived    uint64   // its number among the Relation messages of the connection
	partitions []uint32 // partitions whose rows were sent under this relation, also those that have left it since; see heaps
	root       uint32   // the relation under whose name its rows were last sent: itself, or a partitioned table
	resolved   bool     // the rules were evaluated
	logsKeys   bool     // requireKeys has found the key in the replica identities
	skipped    bool     // its rows are skipped, as long as Skipped.Generation returns the one below
	unreadable error    // why its rows cannot be decoded, just as long; a Fault of class Stop
	generation uint64

	table   *source.Table // nil: no rule captures it, and its rows are ignored
	columns []column      // of a tuple, in its order
	last    int           // index of the last wanted column; decoding stops after it
	ignored []bool        // see ignoredOf
}

// column is one column of a relation's tuples.
type column struct {
	name     string
	typeOID  uint32
	modifier int32
	identity bool // part of the replica identity
	slot     int  // its index in a row of the table; -1: not wanted
	optional bool // see source.Table.Optional
	codec         // set if the column is wanted
}

// typeName is the name of a user-defined type in the log. For a domain it is the name
// of its base type. The schema of a built-in type is "".
type typeName struct{ schema, name string }

// relationMessage is a decoded Relation message.
type relationMessage struct {
	oid          uint32
	schema, name string
	identity     byte // d default, n nothing, f full, i index
	columns      []column
}

func parseRelation(r *reader) relationMessage {
	m := relationMessage{oid: r.uint32(), schema: r.text(), name: r.text(), identity: r.byte()}
	if m.schema == "" {
		m.schema = "pg_catalog" // the protocol's short form
	}
	n := int(r.uint16())
	for range n {
		flags, name, typeOID := r.byte(), r.text(), r.uint32()
		modifier := int32(r.uint32())
		if r.broken {
			break
		}
		m.columns = append(m.columns, column{name: name, typeOID: typeOID, modifier: modifier, identity: flags&1 != 0, slot: -1})
	}
	return m
}

// resolve evaluates the rules for the relation, and decides whether its rows are skipped.
func (d *Decoder) resolve(ctx context.Context, rel *relation) error {
	name := rel.message.tableName()
	if !d.Selector.Captures(name) {
		rel.resolved = true
		return nil
	}
	if d.Skipped == nil {
		return d.choose(ctx, rel, name)
	}
	now := d.Skipped.Generation() // before the decision, so that a change during it counts
	if rel.unreadable != nil && rel.generation == now {
		return rel.unreadable
	}
	skipped, err := d.Skipped.Skips(ctx, rel.message.oid, name)
	if err == nil && !skipped {
		err = d.choose(ctx, rel, name)
	}
	rel.skipped, rel.unreadable, rel.generation = skipped, nil, now
	if kafkasync.ClassOf(err) == kafkasync.Stop {
		rel.unreadable = err
	}
	return err
}

// addPartitions adds partitions whose rows were sent under the relation.
func (d *Decoder) addPartitions(rel *relation, partitions []uint32) {
	for _, oid := range partitions {
		if oid == rel.message.oid || slices.Contains(rel.partitions, oid) {
			continue
		}
		rel.partitions, rel.logsKeys = append(rel.partitions, oid), false
		if rel.table != nil && len(source.TouchColumns(d.Selector, rel.table.Name))+len(d.observed(rel)) > 0 {
			rel.resolved = false // table.LacksOld and table.OldUnknown depend on the replica identity of each partition
		}
	}
}

// skips reports whether resolve has decided to skip the relation's rows, and that decision is still valid.
func (d *Decoder) skips(rel *relation) bool {
	return rel.skipped && rel.generation == d.Skipped.Generation()
}

// choose sets the relation's table and its wanted columns, as the selector returns them.
func (d *Decoder) choose(ctx context.Context, rel *relation, name string) error {
	m := &rel.message
	columns := make([]string, len(m.columns))
	for i, c := range m.columns {
		columns[i] = c.name
	}
	primary, unknown := d.primaryKey(ctx, m)
	var failed error // of the catalog
	wanted, primary, err := source.Choose(d.Selector, name, source.Definition{Columns: columns, PrimaryKey: primary}, func() (source.Definition, error) {
		var now source.Definition
		now, failed = d.today(ctx, m.oid)
		if unknown != nil {
			now.PrimaryKey = nil // the rows are from when the table had another one
		}
		return now, failed
	})
	if err != nil && failed == nil && unknown != nil {
		return unknown // it matters only if the rule names no key itself
	}
	if err != nil {
		return fmt.Errorf("choosing the columns of %s: %w", name, err)
	}
	wanted, optional := source.WithObserved(d.Selector, name, wanted, columns)
	rel.columns, rel.last = m.columns, -1
	types := make([]source.Type, len(wanted))
	for slot, want := range wanted {
		i := slices.Index(columns, want)
		if i < 0 {
			continue // the table had no such column when the rows were written
		}
		c := &rel.columns[i]
		c.slot, c.optional, types[slot] = slot, slot >= len(wanted)-optional, d.typeOf(c)
		if c.codec, err = d.codecOf(ctx, c.typeOID); err != nil {
			return fmt.Errorf("inspecting column %q of %s: %w", want, name, err)
		}
		rel.last = max(rel.last, i)
	}
	rel.ignored = ignoredOf(d.Selector, name, columns, primary)
	rel.table = &source.Table{Name: name, Columns: wanted, Types: types, PrimaryKey: primary, LacksOld: d.lacksOld(rel, source.TouchColumns(d.Selector, name))}
	rel.table.Optional = optional
	rel.table.OldUnknown = slices.DeleteFunc(d.observed(rel), func(column string) bool { return !d.lacksOld(rel, []string{column}) })
	rel.resolved = true
	return nil
}

// observed returns the columns of the relation's table that the queries of stores read. The slice belongs to the caller.
func (d *Decoder) observed(rel *relation) []string {
	return slices.Clone(source.ObservedColumns(d.Selector, rel.table.Name, rel.table.Columns))
}

func (m *relationMessage) tableName() string { return source.FullName(m.schema, m.name) }

// today returns the present definition of a table. If the table was dropped or has no primary key, it contains the last known one.
func (d *Decoder) today(ctx context.Context, table uint32) (source.Definition, error) {
	now, err := d.Catalog.Describe(ctx, table)
	if len(now.PrimaryKey) == 0 {
		now.PrimaryKey = d.Catalog.LastKey(table, nil)
	}
	return now, err
}

// requireKeys is called for updates and deletes, and returns an error if the log does not hold the key of old rows.
// Inserts do not need it. A row does not tell its partition, so the replica identities of all partitions are checked.
func (d *Decoder) requireKeys(rel *relation) error {
	if rel.logsKeys {
		return nil
	}
	t := rel.table
	columns := Identifying(d.Selector.Key(t.Name, t.PrimaryKey), t.PrimaryKey, t.Columns[:len(t.Columns)-t.Optional])
	for _, oid := range d.heaps(rel) {
		if err := d.relations[oid].message.requireIdentity(t.Name, columns); err != nil {
			return err
		}
	}
	rel.logsKeys = true
	return nil
}

// heaps returns the oids of the relation's partitions, or its own if it has none. Each has a replica identity of its own. A partition that
// was detached does not count: since then it may have another key.
func (d *Decoder) heaps(rel *relation) []uint32 {
	present := slices.DeleteFunc(slices.Clone(rel.partitions), func(oid uint32) bool { return d.relations[oid].root != rel.message.oid })
	if len(present) == 0 {
		return []uint32{rel.message.oid}
	}
	return present
}

// replacesKey reports whether the table has had another primary key before. Then all of its partitions have a new one too, and the server
// describes each of them again before its next row.
func (m *relationMessage) replacesKey(before *relationMessage) bool {
	was, is := before.identityColumns(), m.identityColumns()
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

// holds reports whether the table had all of these columns.
func (m *relationMessage) holds(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		return !slices.ContainsFunc(m.columns, func(c column) bool { return c.name == name })
	})
}

// lacksOld reports whether the log does not hold all old values of the columns.
func (d *Decoder) lacksOld(rel *relation, columns []string) bool {
	return len(columns) > 0 && slices.ContainsFunc(d.heaps(rel), func(oid uint32) bool {
		return d.relations[oid].message.requireIdentity("", columns) != nil
	})
}

// Identifying returns the columns whose old values a message needs if a row is deleted
// or its key changes: the message's key, and the columns of the primary key that are in its payload.
func Identifying(key, primary, wanted []string) []string {
	columns := slices.Clone(key)
	for _, name := range primary {
		if slices.Contains(wanted, name) && !slices.Contains(columns, name) {
			columns = append(columns, name)
		}
	}
	return columns
}

// requireIdentity returns an error if the replica identity was changed while the table
// was being read, so that the log no longer holds these columns of an old row.
func (m *relationMessage) requireIdentity(name string, columns []string) error {
	if m.identity != 'd' && m.identity != 'i' || !slices.ContainsFunc(m.columns, func(c column) bool { return c.identity }) {
		return nil // FULL holds all columns; without a replica identity the server refuses UPDATE and DELETE of a published table
	}
	for _, c := range m.columns {
		if !c.identity && slices.Contains(columns, c.name) {
			return &kafkasync.Fault{
				Class: kafkasync.Stop, What: fmt.Sprintf("the replica identity of %s lacks column %q", name, c.name),
				Risk: "when a row is deleted or its key changes, the old key cannot be published",
				Fix: fmt.Sprintf("in the rule for %s, remove the column from key and payload, or set skip: true; "+
					"keep that edit until the pipeline has read the changes already in the WAL", name),
			}
		}
	}
	return nil
}

// primaryKey returns the primary key in key order. The log holds the columns of the
// replica identity, but not their order, and not the primary key if the identity is another
// one. The catalog has both, but of now, while the log may be older. So the catalog's key is
// compared with the log where that is possible. The caller ignores the error of a
// mismatch if the rule does not need the primary key.
func (d *Decoder) primaryKey(ctx context.Context, m *relationMessage) ([]string, error) {
	identity := m.identityColumns()
	if m.identity == 'd' && len(identity) < 2 {
		return identity, nil
	}
	now, err := d.Catalog.Describe(ctx, m.oid)
	if err != nil {
		return nil, fmt.Errorf("reading the primary key of %s: %w", m.tableName(), err)
	}
	key := now.PrimaryKey
	switch { // the table was dropped, or has another key now
	case m.identity == 'd' && !sameSet(key, identity):
		key = d.Catalog.LastKey(m.oid, func(key []string) bool { return sameSet(key, identity) })
	case len(key) == 0 || !m.holds(key):
		key = d.Catalog.LastKey(m.oid, m.holds) // if there is none, the selector fails unless the rule names the key itself
	}
	if m.identity == 'd' && !sameSet(key, identity) {
		return nil, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What: fmt.Sprintf("the WAL contains changes of %s that were written under an earlier primary key (columns %s), "+
				"whose column order is no longer known",
				m.tableName(), strings.Join(identity, ", ")),
			Fix: fmt.Sprintf("list the key and payload columns explicitly in the rule for %s until these changes are published", m.tableName()),
		}
	}
	return key, nil
}

func sameSet(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// typeName stores the name of a type. The server sends it before the relations that use the type.
func (d *Decoder) typeName(r *reader) {
	oid, name := r.uint32(), typeName{schema: r.text(), name: r.text()}
	if d.types == nil {
		d.types = map[uint32]typeName{}
	}
	d.types[oid] = name
}

// codecOf returns the codec of a column's type; both of its decoders are set.
func (d *Decoder) codecOf(ctx context.Context, oid uint32) (codec, error) {
	var c codec
	switch name, made := d.types[oid]; {
	case !made:
		c = codecOf(oid)
	case name.schema == "": // a domain
		c = codecNamed(name.name)
	default:
		c = printed()
		if d.Binary {
			textual, err := d.Catalog.Textual(ctx, oid)
			if err != nil {
				return codec{}, err
			}
			if textual {
				c.binary = c.text
			}
		}
	}
	if c.binary == nil {
		c.binary = d.noBinary
	}
	return c, nil
}

// noBinary is the decoder of a type without a binary decoder. A stream in binary form meets such a type only if
// the column had another type when the log was written, or has just got another one. noBinary ends the
// stream, and the next one is opened in text form.
func (d *Decoder) noBinary(*source.Batch, []byte) (source.Value, error) {
	if d.TextOnly != nil {
		d.TextOnly.Store(true)
	}
	return source.Value{}, ErrNoBinary
}

// ErrNoBinary is the error for a column that can be decoded only from text. It is of class Retry.
var ErrNoBinary = errors.New("the column's type can be decoded only as text, so the next attempt reads all columns as text")
