package route

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/glob"
	"github.com/kafkasync/kafkasync/source"
)

// defaultTenantRule returns the rule that publishes a table of all tenants, such as
// tenant_*.products, to one topic. storeRule is the DefaultRuleForStoreTables.
func defaultTenantRule(storeRule Rule, table string) Rule {
	_, name := source.SplitName(table)
	storeRule.Topic = strings.Replace(storeRule.Topic, "{schema}.{table}", name, 1)
	return storeRule
}

// TenantTopic returns the topic of a table of all tenants. The router must have a catch-all rule.
func (r *Router) TenantTopic(table string) (string, error) {
	found := r.findRule(table)
	if found == nil || found.Unpublished {
		return "", fmt.Errorf("no table rule publishes %s", table)
	}

	if found.catchAll {
		found = &rule{Rule: defaultTenantRule(found.Rule, table)}
	}
	return r.topicName(table, found)
}

// namesOf returns the names under which stores may need a table: its own, and those that it has
// among the tenants of a store.
func (r *StoreRequirements) namesOf(table string) []string {
	names := []string{table}
	for _, tenants := range r.Tenants {
		if name, tenant := tenants.Generalize(table); tenant != "" {
			names = append(names, name)
		}
	}
	return names
}

// isFormerTenantTable reports whether a table would be captured for a store if its tenant were
// not in tenants.except, or if the store still existed.
func (r *storeRules) isFormerTenantTable(table string) bool {
	return source.IsAmongTables(table, r.patterns)
}

// tenantPatterns returns the names with a wildcard among the tables of r.
func (r *StoreRequirements) tenantPatterns() (patterns []string) {
	names := slices.Concat(r.Roots, r.Released)
	for name := range r.Reads {
		names = append(names, name)
	}

	for _, name := range names {
		if schema, _ := source.SplitName(name); strings.ContainsAny(schema, "*?") {
			patterns = append(patterns, name)
		}
	}
	return patterns
}

// IsPublishedOnlyForTenants reports whether only stores with tenants read a table's messages.
func (r *Router) IsPublishedOnlyForTenants(table string) bool {
	rule := r.findRule(table)
	return rule != nil && rule.ofTenants
}

// ForTable returns a builder for another tenant's table of the same name. The two builders must not
// be used concurrently.
func (b *UpdateMessageBuilder) ForTable(table string) *UpdateMessageBuilder {
	plan := *b.plan
	plan.messageTemplate.Table = table

	other := *b
	other.plan = &plan
	return &other
}

// FirstRule returns the first of the rules that matches a table.
func FirstRule(rules []Rule, table string) (Rule, bool) {
	return (&Router{rules: compileRules(rules)}).Rule(table)
}

// TenantRuleProblem returns why the rules do not treat all tenants of a store alike, and the fix;
// "" if they do. root is the store's table, such as tenant_*.products.
func TenantRuleProblem(rules []Rule, tenants *source.Tenants, root string) (what, fix string) {
	_, name := source.SplitName(root)
	hasRootRule := false

	for _, r := range compileRules(rules) {
		some, all := coversTenants(r.match.schema, tenants)
		forRoot := !hasRootRule && glob.Match(r.match.table, name)

		switch {
		case some && !all && (forRoot || r.Skip || len(r.Ignore) > 0):
			return fmt.Sprintf("the table rule for %s applies to only some of the store's tenants", r.Match),
				fmt.Sprintf("let the rule match the schemas %s; or add the schemas that it matches to tenants.except", tenants.Match)
		case !all || !forRoot:
		case r.Skip || r.Unpublished || !r.fixedTopic || r.Tombstones:
			return fmt.Sprintf("the table rule for %s does not publish %s to one topic for all tenants, without tombstones", r.Match, root),
				fmt.Sprintf("add this rule above it: {match: %q, topic: TOPIC}", root)
		default:
			hasRootRule = true
		}
	}
	return "", ""
}

// coversTenants reports whether a pattern of schemas may match some tenants, and whether it
// certainly matches all.
func coversTenants(pattern string, tenants *source.Tenants) (some, all bool) {
	if !strings.ContainsAny(pattern, "*?") {
		return tenants.Has(pattern), false
	}
	if pattern == tenants.Match || !strings.Contains(pattern, "?") && glob.Match(pattern, tenants.Match) {
		return true, true
	}
	if slices.Contains(tenants.Except, pattern) {
		return false, false
	}

	beginA, endA := literalEnds(pattern)
	beginB, endB := literalEnds(tenants.Match)
	beginAlike := strings.HasPrefix(beginA, beginB) || strings.HasPrefix(beginB, beginA)
	endAlike := strings.HasSuffix(endA, endB) || strings.HasSuffix(endB, endA)
	return beginAlike && endAlike, false
}

// literalEnds returns what precedes the first wildcard of a pattern, and what follows the last.
func literalEnds(pattern string) (begin, end string) {
	return pattern[:strings.IndexAny(pattern, "*?")], pattern[strings.LastIndexAny(pattern, "*?")+1:]
}
