package health

import (
	"strings"

	"github.com/kafkasync/kafkasync/internal/api"
)

// tableActivities lists the tables of a store's query: the traced ones without advice in one line, and each of the others in its own.
// A query that reads only its own table needs no line.
func tableActivities(tables []api.StoreTable) (all []Activity) {
	const incremental = ", and updates only the affected documents"
	var traced []string
	for _, t := range tables {
		if t.Mode == api.TableTraced && len(t.Advice) == 0 {
			traced = append(traced, t.WithDelay())
			continue
		}
		var text strings.Builder
		if t.Mode == api.TableTraced {
			text.WriteString("tracks changes to " + t.WithDelay() + incremental)
		} else {
			text.WriteString("reconciles all documents to pick up changes to " + t.WithDelay() + ": " + t.Reason)
		}
		for _, a := range t.Advice {
			if a.Fix == "" {
				text.WriteString("; " + a.What)
			} else {
				text.WriteString("; to make updates faster: " + strings.ReplaceAll(a.Fix, "\n", " "))
			}
		}
		all = append(all, Activity{Text: text.String(), Share: -1})
	}
	if len(traced) == 0 || len(tables) == 1 {
		return all
	}
	return append([]Activity{{Text: "tracks changes to " + strings.Join(traced, ", ") + incremental, Share: -1}}, all...)
}
