package leader

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// targetTable returns the Postgres table that a generation writes, if its target is one.
func targetTable(gen *record.Generation) (table string, ok bool) {
	return strings.CutPrefix(gen.Definition.Place, "table ")
}

// leftoverSQL returns the statements that drop the store's state tables and write functions. There
// are none if another store, such as this one under a new name, may still need those objects.
func (o *storeCommand) leftoverSQL() (remark string, statements []string) {
	own := o.known.NewestGeneration()
	table, ok := targetTable(own)
	if !ok {
		return "", nil
	}
	prefix := route.BookkeepingTableNamePrefix(source.SplitName(table))
	for name, text := range o.leader.records.Stores() {
		known, _ := decodeStoreRaftState(text) // a corrupt record names no target
		if gen := known.NewestGeneration(); name != o.Store && gen != nil && gen.Definition.Place == own.Definition.Place {
			return fmt.Sprintf(" The tables and functions %s_* also remain, because store %s may use them.", prefix, name), nil
		}
	}
	const where = " -- in the target's database"
	return " The store's state also remains, in the schema " + route.StateSchema + ". Drop that schema after the database's last store.", []string{
		fmt.Sprintf("DROP TABLE IF EXISTS %s_fill, %[1]s_versions;", prefix) + where,
		fmt.Sprintf("DO $$ DECLARE f regprocedure; BEGIN FOR f IN SELECT oid FROM pg_proc "+
			"WHERE starts_with(pronamespace::regnamespace || '.' || proname, '%s_write_') LOOP EXECUTE 'DROP FUNCTION ' || f; END LOOP; END $$;", prefix) + where,
	}
}

// TableStores returns the stores of a pipeline that keep state in a Postgres database.
func (s *Leader) TableStores(pipeline string) (names []string) {
	for name, text := range s.records.Stores() {
		known, _ := decodeStoreRaftState(text) // a corrupt record names no target
		if gen := known.NewestGeneration(); gen != nil && gen.Definition.Pipeline == pipeline {
			if _, ok := targetTable(gen); ok {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return names
}
