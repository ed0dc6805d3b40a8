package route

import (
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// families holds the result of SetFamilies.
type families struct {
	byParent  map[string]*source.Family
	ancestors map[string][]*source.Family // by child
	rules     map[string]*rule            // by child; see ruleOfChild
}

// SelectFamilies implements source.Inheritance.
func (r *Router) SelectFamilies(all []source.Family) (selected []source.Family) {
	for _, family := range all {
		isConfigured := r.firstMatchingRule(family.Parent) != nil && r.Captures(family.Parent)
		if !isConfigured || len(r.Key(family.Parent, family.PrimaryKey)) == 0 {
			continue
		}

		family.Children = slices.Clone(family.Children)
		for i := range family.Children {
			child := &family.Children[i]
			isSkipped := r.firstMatchingRule(child.Name) != nil && !r.Captures(child.Name)
			child.Excluded = child.Excluded || isSkipped
		}

		if slices.ContainsFunc(family.Children, func(c source.Child) bool { return !c.Excluded }) {
			selected = append(selected, family)
		}
	}
	return selected
}

// SetFamilies implements source.Inheritance.
func (r *Router) SetFamilies(selected []source.Family) {
	f := &families{byParent: map[string]*source.Family{}, ancestors: map[string][]*source.Family{}, rules: map[string]*rule{}}

	for _, family := range selected {
		f.byParent[family.Parent] = &family
		ofChildren := compileRules([]Rule{{Match: "*.*", Key: r.Key(family.Parent, family.PrimaryKey), Unpublished: true}})[0]

		for _, child := range family.Children {
			if !child.Excluded {
				f.ancestors[child.Name] = append(f.ancestors[child.Name], &family)
				f.rules[child.Name] = ofChildren
			}
		}
	}
	r.families.Store(f)
}

func (r *Router) followedFamilies() families {
	if f := r.families.Load(); f != nil {
		return *f
	}
	return families{}
}

// FamilyOf implements source.Inheritance.
func (r *Router) FamilyOf(parent string) *source.Family { return r.followedFamilies().byParent[parent] }

// ChildrenWithoutRule returns the inheriting tables that are captured although no rule matches them.
func (r *Router) ChildrenWithoutRule() []string {
	children := slices.Collect(maps.Keys(r.followedFamilies().rules))
	return slices.DeleteFunc(children, func(table string) bool { return r.firstMatchingRule(table) != nil })
}

func (r *Router) ancestorsOf(table string) []*source.Family {
	return r.followedFamilies().ancestors[table]
}

// ruleOfChild returns the rule of a table that is captured for its ancestors' consumers, and has no
// messages of its own. It returns nil for other tables.
func (r *Router) ruleOfChild(table string) *rule { return r.followedFamilies().rules[table] }

// columnsOfAncestors returns the columns of a table that the messages of its ancestors need.
func (r *Router) columnsOfAncestors(table string, available []string) (wanted []string, _ error) {
	for _, family := range r.ancestorsOf(table) {
		rule := r.findRule(family.Parent)
		key, payload, err := rule.chooseKeyAndPayload(family.Parent, available, family.PrimaryKey)
		if err != nil {
			return nil, err
		}
		wanted = append(wanted, rule.requiredColumns(key, payload)...)
	}
	return wanted, nil
}

// layoutsOfAncestors returns the layouts that turn a table's rows into messages of its ancestors.
func (r *Router) layoutsOfAncestors(table *source.Table) (layouts []*tableMessageLayout, _ error) {
	for _, family := range r.ancestorsOf(table.Name) {
		asAncestor := *table
		asAncestor.Name = family.Parent
		asAncestor.PrimaryKey = family.PrimaryKey

		layout, err := r.reserveTopicAndBuildLayout(&asAncestor)
		if err != nil {
			return nil, err
		}
		layouts = append(layouts, layout)
	}
	return layouts, nil
}

// reachesAncestors reports whether a change is also published for the ancestors of its table. Their
// own backfills cover the rows that are not from the WAL, and the source makes a truncate a gap.
func reachesAncestors(c *source.Change) bool { return c.Place != "" && c.Op != kafkasync.Truncated }
