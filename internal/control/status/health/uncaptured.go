package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/faults"
)

// maxUncapturedCauses is how many problems the uncaptured tables of one pipeline can make. The last
// problem stands for all further causes.
const maxUncapturedCauses = 10

// UncapturedTableProblem returns the problem of a table that is not fully published.
func UncapturedTableProblem(u api.UncapturedTable) Problem {
	return problemFromLastError(api.LastError{Error: u.Why, Fault: u.Fault}, "table "+u.Table, "")
}

// uncapturedTablesOfStores returns the problems of the uncaptured tables that stores read.
func uncapturedTablesOfStores(s *api.Status) (found []Problem) {
	for i := range s.Pipelines {
		found = append(found, uncapturedTableProblems(&s.Pipelines[i], s.Stores)...)
	}
	return slices.DeleteFunc(found, func(p Problem) bool { return len(p.Also) == 0 })
}

// uncapturedTableProblems returns one problem for each reason why tables of a pipeline are not
// fully published.
func uncapturedTableProblems(p *api.Pipeline, stores []api.Store) (found []Problem) {
	groups := slicesx.GroupBy(p.Uncaptured, func(u *api.UncapturedTable) (string, bool) { return causeOfUncaptured(u), true })
	if last := maxUncapturedCauses - 1; len(groups) > maxUncapturedCauses {
		groups = append(groups[:last:last], slices.Concat(groups[last:]...))
	}

	fixes := faults.MergeFixes(slicesx.Map(groups, fixesOfUncaptured), moreFixes)

	for i, group := range groups {
		one, tables := mergeUncaptured(group)
		one.Fix = fixes[i]

		one.What = fmt.Sprintf("Table %s of pipeline %s is not fully published", tables[0], p.Name)
		if len(tables) > 1 {
			one.What = fmt.Sprintf("%s of pipeline %s are not fully published", human.Pluralize(len(tables), "table"), p.Name)
			one.Detail = "for example: " + one.Detail
			one.Tables = tables
			one.cause = "" // it names only one of the tables
		}

		for _, name := range affectedStores(p.Name, group, stores) {
			one.Also = append(one.Also, "store "+name)
		}
		if len(one.Also) > 0 {
			one.Risk = appendIfMissing(one.Risk, "; ", "changes reach the stores late, because only passes find them")
		}

		found = append(found, one.as("pipeline", p.Name, "uncaptured"))
	}

	return found
}

// causeOfUncaptured returns a key that is equal for tables whose errors differ only in their names.
func causeOfUncaptured(u *api.UncapturedTable) string {
	what := api.LastError{Error: u.Why, Fault: u.Fault}.Text().What

	words := slices.DeleteFunc(strings.Fields(what), func(word string) bool { return strings.Trim(word, `,:;."()`) == u.Table })
	return strings.Join(words, " ")
}

func fixesOfUncaptured(group []*api.UncapturedTable) faults.Cause {
	return faults.Cause{
		Tables:   slicesx.Map(group, func(u *api.UncapturedTable) string { return u.Table }),
		Fixes:    slicesx.Map(group, func(u *api.UncapturedTable) string { return UncapturedTableProblem(*u).Fix }),
		MaxFixes: faults.MaxPasted,
	}
}

// mergeUncaptured returns a problem with the first table's error.
func mergeUncaptured(group []*api.UncapturedTable) (one Problem, tables []string) {
	all := make([]Problem, len(group))

	for i, u := range group {
		all[i] = UncapturedTableProblem(*u)
		all[i].Detail = appendIfMissing(all[i].What, ": ", all[i].Detail)
		if len(all) > 1 && !strings.Contains(all[i].Detail, u.Table) {
			all[i].Detail = u.Table + ": " + all[i].Detail
		}
		tables = append(tables, u.Table)
	}

	return mergeIntoOneProblem(all), tables
}

// affectedStores returns the stores that miss changes of the tables.
func affectedStores(pipeline string, tables []*api.UncapturedTable, stores []api.Store) (names []string) {
	listed := map[string]bool{}
	for _, u := range tables {
		listed[u.Table] = !u.RulesOnly
	}

	for i := range stores {
		s := &stores[i]
		reads := listed[s.Table] || slices.ContainsFunc(s.Tables, func(t api.StoreTable) bool { return listed[t.Name] })
		if reads && s.Pipeline == pipeline {
			names = append(names, s.Name)
		}
	}
	return names
}
