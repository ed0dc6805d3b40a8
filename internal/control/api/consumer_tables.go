package api

import "github.com/kafkasync/kafkasync/internal/lib/slicesx"

// ReadTable is a table that a consumer reads.
type ReadTable struct{ Pipeline, Table, Topic string }

// Consumer returns a consumer group, or nil.
func (s *Status) Consumer(group string) *Consumer {
	return slicesx.Find(s.Consumers, func(c Consumer) bool { return c.Group == group })
}

// TablesReadBy returns the tables of a group's topics, also of those whose offsets it has lost. The
// status must not be a summary.
func (s *Status) TablesReadBy(group string) (tables []ReadTable) {
	read := map[string]bool{}
	if c := s.Consumer(group); c != nil {
		for _, t := range c.Topics {
			read[t.Topic] = true
		}
	}
	if lost := slicesx.Find(s.ExpiredConsumers, func(c ExpiredConsumer) bool { return c.Group == group }); lost != nil {
		for _, topic := range lost.Topics {
			read[topic] = true
		}
	}

	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		for _, table := range p.Tables {
			if topic := p.Topics[table]; read[topic] {
				tables = append(tables, ReadTable{p.Name, table, topic})
			}
		}
	}
	return tables
}
