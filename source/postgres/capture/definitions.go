package capture

import (
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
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
			tables[parseOIDFromCapturedTableID(c.ID)] = migration.Table{Name: c.Table, PrimaryKey: key, Children: childrenOf(selector, c.Table)}
		}
	}
	return tables
}

// childrenOf returns the inheriting tables whose rows count as a table's own.
func childrenOf(selector source.Selector, table string) []source.Child {
	family := selector.FamilyOf(table)
	if family == nil {
		return nil
	}
	return slicesx.Filter(family.Children, func(c source.Child) bool { return !c.Excluded })
}
