package capture

import (
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/migration"
)

// tablesToDefine returns the captured tables that need a stored definition, by OID. A table whose
// capture is interrupted is resent anyway, and one that stores only join has no messages.
func tablesToDefine(selector source.Selector, covered []source.Coverage) map[uint32]migration.Table {
	tables := make(map[uint32]migration.Table, len(covered))
	for _, c := range covered {
		if c.Until == "" && !selector.IsCapturedOnlyForStores(c.Table) {
			key := primaryKeyOf(c.ID)
			tables[parseOIDFromCapturedTableID(c.ID)] = migration.Table{Name: c.Table, PrimaryKey: key}
		}
	}
	return tables
}
