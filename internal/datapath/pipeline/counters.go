package pipeline

import (
	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// maxSchemasPerName is how many tables of one name get metric series of their own. The tables in
// further schemas share the label "*.NAME". With a schema for each tenant, the number of series
// would otherwise grow with the number of tenants.
const maxSchemasPerName = 100

// changeCounters counts the published changes.
type changeCounters struct {
	series  map[TableOp]uint64 // by label
	tables  map[string]*tableCounters
	schemas map[string]int // how many of the tables have a name, without its schema
}

type tableCounters struct {
	label   string
	changes uint64 // without the rows of backfills
	inserts uint64
}

func newChangeCounters() changeCounters {
	return changeCounters{series: map[TableOp]uint64{}, tables: map[string]*tableCounters{}, schemas: map[string]int{}}
}

func (c *changeCounters) add(table string, op kafkasync.Op, n uint64) {
	t := c.tables[table]
	if t == nil {
		t = &tableCounters{label: c.newLabel(table)}
		c.tables[table] = t
	}

	c.series[TableOp{t.label, op}] += n
	if op != kafkasync.Refreshed {
		t.changes += n
	}
	if op == kafkasync.Created {
		t.inserts += n
	}
}

func (c *changeCounters) newLabel(table string) string {
	_, name := source.SplitName(table)

	if c.schemas[name]++; c.schemas[name] > maxSchemasPerName {
		return source.FullName("*", name)
	}
	return table
}

// ChangesByTable returns how many changes of each table this process has published, without the
// rows of backfills. It omits the tables without any.
func (s *Status) ChangesByTable() map[string]uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	changes := map[string]uint64{}
	for table, t := range s.changes.tables {
		if t.changes > 0 {
			changes[table] = t.changes
		}
	}
	return changes
}

func (s *Status) insertCount(table string) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	if t := s.changes.tables[table]; t != nil {
		return t.inserts
	}
	return 0
}
