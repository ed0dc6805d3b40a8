package route

import (
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// Wanted returns the schema and the name of what the rules and the stores' root tables capture. A
// part with wildcards is returned as "".
func (r *Router) Wanted() (wanted [][2]string) {
	plain := func(part string) string {
		if strings.ContainsAny(part, "*?") {
			return ""
		}
		return part
	}
	for _, one := range r.rules {
		if !one.Skip {
			wanted = append(wanted, [2]string{plain(one.match.schema), plain(one.match.table)})
		}
	}
	if n := r.needs.Load(); n != nil {
		for _, root := range n.Roots {
			schema, table := source.SplitName(root)
			wanted = append(wanted, [2]string{schema, table})
		}
	}
	return wanted
}
