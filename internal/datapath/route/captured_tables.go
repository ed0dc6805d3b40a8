package route

import (
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// CapturedTableNames returns a {schema, table} pair for each rule other than skip rules, and for
// each store's root table (the table with one document per row). A schema or table name that
// contains wildcards is returned as "".
func (r *Router) CapturedTableNames() (wanted [][2]string) {
	plain := func(part string) string {
		if strings.ContainsAny(part, "*?") {
			return ""
		}
		return part
	}

	for _, rule := range r.rules {
		if !rule.Skip {
			wanted = append(wanted, [2]string{plain(rule.match.schema), plain(rule.match.table)})
		}
	}

	if n := r.needs.Load(); n != nil {
		for _, root := range n.Roots {
			schema, table := source.SplitName(root)
			wanted = append(wanted, [2]string{plain(schema), table})
		}
	}
	return wanted
}
