package route

import (
	"fmt"
	"hash/crc32"
	"regexp"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// StateSchema holds the state of the stores whose target is a Postgres table.
const StateSchema = "kafkasync"

var (
	nonAlphanumeric = regexp.MustCompile(`[^a-z0-9]+`)
	// stateTable matches the names of the stores' bookkeeping tables. It does not match every table
	// in StateSchema, because the user may keep other tables there.
	stateTable = regexp.MustCompile(`^` + StateSchema + `\.store_[a-z0-9_]*_[0-9a-f]{8}_(fill|versions)$`)
)

// BookkeepingTableNamePrefix returns the schema-qualified name prefix of a store's bookkeeping
// tables for the given target table. The prefix needs no quotes, and leaves 18 bytes for a suffix
// within the 63-byte limit on names.
func BookkeepingTableNamePrefix(schema, table string) string {
	return fmt.Sprintf("%s.store_%.30s_%08x", StateSchema, nonAlphanumeric.ReplaceAllString(strings.ToLower(table), "_"),
		crc32.ChecksumIEEE([]byte(source.FullName(schema, table))))
}

// isStoreBookkeepingTable reports whether a table holds the bookkeeping of a store that writes to a
// Postgres table. Such a table is never captured, even if a rule's pattern matches it. Publishing
// its changes could make a store update its bookkeeping again, in an endless loop.
func isStoreBookkeepingTable(table string) bool {
	return strings.HasPrefix(table, StateSchema) && stateTable.MatchString(table)
}
