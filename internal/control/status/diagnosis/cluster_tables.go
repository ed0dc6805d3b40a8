package diagnosis

import (
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/source/faults"
)

const (
	// maxUncapturedCauses is how many conditions the uncaptured tables of one pipeline can make. The
	// last one stands for all further causes.
	maxUncapturedCauses = 10

	// maxFixes is how many fixes one condition lists.
	maxFixes  = 20
	moreFixes = "which will be listed once you have run the statements above"
)

func missingTables(s *api.Status) (found []api.Condition) {
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		if p.State == "streaming" && len(p.Tables)+len(p.Uncaptured) == 0 {
			found = append(found, newCondition(api.PartPipeline, p.Name, condition.NoTables, "Pipeline "+p.Name+" publishes nothing", condition.Text{
				Detail: "no table matches the pipeline's table rules, or the database user lacks the privileges to see the tables",
			}.WithFix(step.Command("kafkasync check"))))
		}
		found = append(found, uncapturedTables(p, s.Stores)...)
	}
	return found
}

// uncapturedTables returns one condition for each reason why tables of a pipeline are not fully
// published.
func uncapturedTables(p *api.Pipeline, stores []api.Store) (found []api.Condition) {
	groups := slicesx.GroupBy(p.Uncaptured, causeOfUncaptured)
	if last := maxUncapturedCauses - 1; len(groups) > maxUncapturedCauses {
		groups = append(groups[:last:last], slices.Concat(groups[last:]...))
	}

	fixes := faults.MergeFixes(slicesx.Map(groups, fixesOfUncaptured), moreFixes)

	for i, group := range groups {
		c := describeUncaptured(p.Name, group)
		c.SetFix(fixes[i])

		c.Stores = affectedStores(p.Name, group, stores)
		if len(c.Stores) > 0 {
			c.Risk = human.Join("; ", c.Risk, "changes reach the stores late, because only passes find them")
		}
		found = append(found, c)
	}
	return found
}

// describeUncaptured returns a condition with the error of one of the tables.
func describeUncaptured(pipeline string, group []*api.UncapturedTable) api.Condition {
	texts := slicesx.Map(group, (*api.UncapturedTable).Text)
	at := firstWithFix(texts)
	table := group[at].Table

	title := fmt.Sprintf("Table %s of pipeline %s is not fully published", table, pipeline)
	c := newCondition(api.PartPipeline, pipeline, condition.Uncaptured, title, texts[at])
	if len(group) == 1 {
		c.Affects = "table " + table
		return c
	}

	c.Title = fmt.Sprintf("%s of pipeline %s are not fully published", human.Pluralize(len(group), "table"), pipeline)
	c.Tables = tablesOf(group)
	c.Example = "for example"
	if c.Reason == "" { // the headline of a table's kind of fault names the table
		c.Example += ": " + table
	}
	return c
}

// causeOfUncaptured returns a key that is equal for the tables with one kind of fault. Errors
// without a kind must have the same headline.
func causeOfUncaptured(u *api.UncapturedTable) (condition.Text, bool) {
	text := u.Text()
	if text.Reason != "" {
		return condition.Text{Reason: text.Reason}, true
	}
	return condition.Text{What: text.What}, true
}

func fixesOfUncaptured(group []*api.UncapturedTable) faults.Cause {
	fixes := make([]step.List, len(group))
	for i, u := range group {
		if u.Fault != nil {
			fixes[i] = u.Fault.FixSteps()
		}
	}
	return faults.Cause{Tables: tablesOf(group), Fixes: fixes, MaxFixes: faults.MaxPasted}
}

func tablesOf(group []*api.UncapturedTable) []string {
	return slicesx.Map(group, func(u *api.UncapturedTable) string { return u.Table })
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

// firstWithFix returns the index of the text that stands for several similar ones.
func firstWithFix(texts []condition.Text) int {
	return max(0, slices.IndexFunc(texts, func(t condition.Text) bool { return t.Fix != "" }))
}

func fixesOf(texts []condition.Text) []step.List {
	return slicesx.Map(texts, func(t condition.Text) step.List { return t.FixSteps() })
}

func joinFixes(fixes []step.List) step.List { return faults.JoinFixes(fixes, maxFixes, moreFixes) }
