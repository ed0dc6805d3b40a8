package record

import "strings"

// TargetTable returns the Postgres table that a definition writes, if its target is one.
func (d *Definition) TargetTable() (table string, ok bool) {
	return strings.CutPrefix(d.Place, "table ")
}
