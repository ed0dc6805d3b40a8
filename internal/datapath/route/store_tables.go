package route

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// DefaultDelay is the time after which a message is sent a second time, unless its rule sets
// another.
const DefaultDelay = 5 * time.Minute

// DefaultRuleForStoreTables returns the default rule for publishing a table that a store needs, but
// that the config file has no rule for. cluster is the cluster name from the config file. The
// rule's pattern is *.*, so a pipeline must apply it only to the tables in StoreRequirements.Roots.
// Pipelines may share the topic, because a store skips the messages of other pipelines.
func DefaultRuleForStoreTables(cluster string) Rule {
	return Rule{Match: "*.*", Topic: cluster + ".store.{schema}.{table}", Delay: DefaultDelay, Shared: true}
}

// DelayRuleForStoreTables returns the topic pattern and the delay of the tables
// that are published only because a store needs them. It corresponds to DefaultRuleForStoreTables.
func DelayRuleForStoreTables(cluster string) DelayRule {
	return DelayRule{Topics: cluster + ".store.*", Delay: DefaultDelay}
}

// NewWithCatchAllRule returns a router that applies DefaultRuleForStoreTables to every table
// without a configured rule. Such a router is used for loading documents.
func NewWithCatchAllRule(cluster, pipeline string, rules []Rule, enc Encoding) (*Router, error) {
	r, err := New(pipeline, append(slices.Clip(rules), DefaultRuleForStoreTables(cluster)), enc)
	r.rules[len(rules)].catchAll = true
	return r, err
}

// StoreRequirements lists the tables and columns that a pipeline must capture for its stores, in
// addition to those in the config file. The config file takes precedence: a table with a skip rule
// is not captured, even if a store needs it.
type StoreRequirements struct {
	Rule  Rule                    // for the Roots: see DefaultRuleForStoreTables
	Roots []string                // the tables that have a document for each row
	Reads map[string]source.Reads // by table, the columns whose changes are followed
	// Tenants are those of the stores. In the other fields, a name such as tenant_*.products stands
	// for that table of all tenants.
	Tenants []*source.Tenants
	// Released lists the tables that were captured only for stores, and that no store needs any
	// more. The pipeline stops capturing them, as if they had a skip rule.
	Released []string
	// Targets lists the tables that are the destination of a store, and that no store's query
	// reads. A rule captures such a table only by its exact name, not by a pattern such as
	// public.*.
	Targets []string
}

// storeRules holds the tables that stores require, with the compiled rules for those tables.
type storeRules struct {
	StoreRequirements

	root, other *rule
	tenantRoots map[string]*rule // by their names in Roots
	patterns    []string         // see isFormerTenantTable
	unqualified map[string]bool  // the names in Roots and Reads, without their schemas
}

// SetTablesNeededByStores replaces the set of tables and columns that are captured for stores. Call
// it only while the pipeline is stopped, because a running source caches which tables and columns
// the router has selected.
func (r *Router) SetTablesNeededByStores(n StoreRequirements) {
	rules := compileRules([]Rule{n.Rule, {Match: "*.*", Unpublished: true}})
	rules[1].joinOnly = true
	compiled := &storeRules{
		StoreRequirements: n,
		root:              rules[0],
		other:             rules[1],
		tenantRoots:       map[string]*rule{},
		patterns:          n.tenantPatterns(),
		unqualified:       map[string]bool{},
	}

	for _, table := range slices.AppendSeq(slices.Clone(n.Roots), maps.Keys(n.Reads)) {
		_, name := source.SplitName(table)
		compiled.unqualified[name] = true
	}

	for _, table := range n.Roots {
		if slices.ContainsFunc(n.Tenants, func(t *source.Tenants) bool { return t.Owns(table) }) {
			compiled.tenantRoots[table] = compileRules([]Rule{defaultTenantRule(n.Rule, table)})[0]
			compiled.tenantRoots[table].ofTenants = true
		}
	}
	r.needs.Store(compiled)
}

// ruleForStoreOnlyTable returns the rule of a table that only stores need, or nil if no store needs
// it.
func (r *Router) ruleForStoreOnlyTable(table string) *rule {
	n := r.needs.Load()
	if n == nil || isStoreBookkeepingTable(table) {
		return nil
	}

	// A source asks about every table of every tenant, and stores need few of them.
	if _, name := source.SplitName(table); !n.unqualified[name] {
		return nil
	}

	var found *rule
	for _, name := range n.namesOf(table) {
		if slices.Contains(n.Roots, name) {
			return cmp.Or(n.tenantRoots[name], n.root)
		}
		if _, read := n.Reads[name]; read {
			found = n.other
		}
	}
	return found
}

func (r *Router) isStoreTarget(table string) bool {
	n := r.needs.Load()
	return n != nil && slices.Contains(n.Targets, table)
}

// IsNoLongerNeededByStores reports whether a table stopped being captured because the stores
// changed. There are three cases:
//   - The table was captured only for stores or as a child, and is now needed for neither.
//   - The table's schema is no longer among a store's tenants.
//   - A store now writes to the table, which excludes the table from wildcard rules.
func (r *Router) IsNoLongerNeededByStores(table string) bool {
	n := r.needs.Load()
	if n == nil {
		return false
	}
	isReleased := slices.Contains(n.Released, table) && r.ruleOfChild(table) == nil && r.currentNames().implicit[table] == nil
	return isReleased || (r.isStoreTarget(table) || n.isFormerTenantTable(table)) && !r.Captures(table)
}

// HasRules reports whether any configured rule captures tables.
func (r *Router) HasRules() bool {
	return slices.ContainsFunc(r.rules, func(rule *rule) bool { return !rule.Skip })
}

// ColumnsReadByStores implements source.StoreNeeds.
func (r *Router) ColumnsReadByStores(table string, columns []string) []string {
	n := r.needs.Load()
	if n == nil {
		return nil
	}

	names := n.namesOf(table)
	return slicesx.Filter(columns, func(column string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return n.Reads[name].All || slices.Contains(n.Reads[name].Columns, column) })
	})
}

// IsCapturedOnlyForStores implements source.StoreNeeds. It reports whether a table is captured
// only because a store's query joins it. A store's root table does not count.
func (r *Router) IsCapturedOnlyForStores(table string) bool {
	rule := r.findRule(table)
	return rule != nil && rule.joinOnly
}

// IsPublishedOnlyForStores reports whether a table has no rule in the config file, and gets a topic
// because it is the table of a store.
func (r *Router) IsPublishedOnlyForStores(table string) bool {
	rule := r.findRule(table)
	return rule != nil && !rule.joinOnly && rule == r.ruleForStoreOnlyTable(table)
}

// IsCapturedOnlyByWildcard implements source.TableRules.
func (r *Router) IsCapturedOnlyByWildcard(table string) bool {
	rule := r.firstMatchingRule(table)
	if rule == nil || rule.Skip || rule.catchAll || rule.match.isLiteral() {
		return false
	}

	ofStore := r.ruleForStoreOnlyTable(table)
	return ofStore == nil || ofStore.joinOnly
}

// TouchRuleCoversJoin reports whether a configured touch rule already
// republishes every row that the lookup l would find, so that a store can skip the lookup.
//
// l is the store's query for the documents that a change to `table` affects. root is the table
// whose rows become documents, and key lists the key columns of root.
func (r *Router) TouchRuleCoversJoin(table, root string, key []string, l *source.Lookup) bool {
	written, _ := r.Rule(table)
	equals := l.Equals
	if l.Direct {
		equals = key
	}

	return slices.ContainsFunc(written.Touches, func(t TouchRule) bool {
		pairs := t.equiJoinColumns()
		if t.Table != root || len(equals) == 0 || len(pairs) != len(equals) {
			return false
		}
		for i, name := range equals {
			if !slices.Contains(pairs, Column{Name: name, Source: l.Inputs[i]}) {
				return false
			}
		}

		compared := slices.Concat(t.Changed, t.joinColumnsOfChangedRow())
		uncompared := func(name string) bool { return !slices.Contains(compared, name) }
		return len(t.Changed) == 0 || !l.Reads.All && !slices.ContainsFunc(l.Reads.Columns, uncompared)
	})
}

// equality matches a part of a WHERE condition that has the form column = $other_column, such as
// category_id = $id. See TouchRule.Where.
var equality = regexp.MustCompile("^[\"`]?([a-z0-9_]+)[\"`]? ?= ?\\$([a-z0-9_]+)$")

// equiJoinColumns returns the columns on which the changed table is joined to the republished
// table. For category_id = $id, that is {Name: category_id, Source: id}. It returns nil if the
// condition contains anything other than such equalities.
func (t *TouchRule) equiJoinColumns() (pairs []Column) {
	if t.Where == "" {
		return t.Columns
	}

	for term := range strings.SplitSeq(t.Where, " AND ") {
		found := equality.FindStringSubmatch(term)
		if found == nil {
			return nil
		}
		pairs = append(pairs, Column{Name: found[1], Source: found[2]})
	}
	return pairs
}
