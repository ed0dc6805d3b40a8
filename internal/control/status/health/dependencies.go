package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

// maxShownAdvice is how many SQL statements a status line shows in full.
const maxShownAdvice = 2

// describeTableTracking describes how changes to a query's tables reach the store. The first line
// lists the tables whose changes update only the affected documents (api.TableTraced). The other
// tables need a full pass, and are grouped into one line per reason. There are no lines if the
// query reads only the store's root table.
func describeTableTracking(tables []api.StoreTable) (all []ProgressLine) {
	groups := [][]api.StoreTable{nil} // the traced tables come first
	for _, t := range tables {
		at := 0
		if t.Mode != api.TableTraced {
			at = slices.IndexFunc(groups, func(g []api.StoreTable) bool { return len(g) > 0 && g[0].Reason == t.Reason })
		}
		if at < 0 {
			at = len(groups)
			groups = append(groups, nil)
		}
		groups[at] = append(groups[at], t)
	}

	for i, group := range groups {
		if len(group) == 0 || i == 0 && len(tables) == 1 && len(group[0].Advice) == 0 {
			continue
		}

		text := "tracks changes to " + formatTableNamesAndWorstLag(group) + ", and updates only the affected documents"
		if i > 0 {
			text = "reconciles all documents to pick up changes to " + formatTableNamesAndWorstLag(group) + ": " + group[0].Reason
		}
		all = append(all, ProgressLine{Text: text + adviceToReduceStoreLag(group), Share: -1})
	}
	return all
}

// formatTableNamesAndWorstLag returns the names of the tables, followed by the longest time that a
// change to one of them takes to reach the store.
func formatTableNamesAndWorstLag(group []api.StoreTable) string {
	joint := group[0]
	for _, t := range group[1:] {
		joint.Name += ", " + t.Name
		if t.DelaySeconds == nil || joint.DelaySeconds != nil && *t.DelaySeconds > *joint.DelaySeconds {
			joint.DelaySeconds = t.DelaySeconds
		}
	}
	return joint.NameWithMaxLag()
}

// adviceToReduceStoreLag returns advice on making changes to these tables reach the store sooner,
// or "" if there is none.
func adviceToReduceStoreLag(group []api.StoreTable) string {
	var remarks, statements []string
	for _, t := range group {
		for _, a := range t.Advice {
			if a.Fix == "" && !slices.Contains(remarks, "; "+a.What) {
				remarks = append(remarks, "; "+a.What)
			}

			for _, line := range quote.Lines(a.Fix) {
				// Strip a trailing SQL comment. The statements are joined into one line, where the
				// comment would swallow the next statement.
				if end := strings.Index(quote.Mask(line), "; -- "); end >= 0 {
					line = line[:end+1]
				}
				if line = strings.TrimSpace(line); line != "" && !slices.Contains(statements, line) {
					statements = append(statements, line)
				}
			}
		}
	}

	text := strings.Join(remarks, "")
	switch n := len(statements); {
	case n > maxShownAdvice:
		text += fmt.Sprintf("; to make updates faster: %s and %d more statements, which 'kafkasync check' prints", statements[0], n-1)
	case n > 0:
		text += "; to make updates faster: " + strings.Join(statements, " ")
	}
	return text
}
