package route

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// Router holds the rules of one pipeline. Its methods may be called concurrently.
type Router struct {
	pipeline string
	enc      Encoding
	rules    []*rule
	needs    atomic.Pointer[storeRules]                     // tables that stores need; nil before SetTablesNeededByStores
	families atomic.Pointer[families]                       // nil before SetFamilies
	names    atomic.Pointer[nameRules]                      // nil before SetNames
	screen   atomic.Pointer[func(table, credential string)] // see SetScreen

	index     PatternIndex // of rules
	indexOnce sync.Once

	// described holds the definitions of the tables that take part in touches (see TouchRule):
	// those whose changes republish rows, and those whose rows are republished.
	described atomic.Pointer[map[string]source.Description]
	// outdated is set if a table may have been altered, so that the cached table definitions must
	// be fetched again.
	outdated atomic.Bool

	encoderOf atomic.Pointer[func(PayloadLayout) (Encoder, error)] // see SetSchemaEncoderFactory

	lastTopics atomic.Pointer[topicsOfTables] // see Topics

	literalClaims map[string]topicReservation // topics reserved for tables that a rule names without wildcards

	mu             sync.Mutex
	claims         map[string]topicReservation // topic reservations of the current run, by topic
	capturedTables func() []string             // lists the captured tables; nil before ResetTopicReservations
}

// New returns the router of a pipeline. The rules must already have been validated by package
// config. New fails if a table that a rule names without wildcards has an invalid or conflicting
// topic. WantedColumns and Topics check later whether the tables fit their rules.
func New(pipeline string, rules []Rule, enc Encoding) (*Router, error) {
	r := &Router{pipeline: pipeline, enc: enc, rules: compileRules(rules), literalClaims: map[string]topicReservation{}}
	err := r.reserveTopicsOfExplicitTables()
	r.claims = maps.Clone(r.literalClaims)
	return r, err
}

var _ source.Selector = (*Router)(nil)

// Captures reports whether the changes of a table are captured.
func (r *Router) Captures(table string) bool { return r.findRule(table) != nil }

// Rule returns the first configured rule that matches a table, which may be a skip rule. It reports
// false if there is none.
func (r *Router) Rule(table string) (Rule, bool) {
	if rule := r.firstMatchingRule(table); rule != nil {
		return rule.Rule, true
	}
	return Rule{}, false
}

// AnyRuleMatches reports whether any rule matches a table, even a skip rule. It also returns true
// for a table that is, or was, captured only for a store's query.
func (r *Router) AnyRuleMatches(table string) bool {
	_, ok := r.Rule(table)
	return ok || r.ruleForStoreOnlyTable(table) != nil || r.IsNoLongerNeededByStores(table)
}

// PeriodicBackfillInterval returns the interval at which all rows of a table are republished, or 0
// if the table has no periodic backfill.
func (r *Router) PeriodicBackfillInterval(table string) time.Duration {
	if rule := r.findRule(table); rule != nil {
		return rule.Refresh
	}
	return 0
}

// Key returns the columns of a captured table's message key. primaryKey must be in key order.
func (r *Router) Key(table string, primaryKey []string) []string {
	switch rule := r.findRule(table); {
	case rule != nil && rule.joinOnly:
		return nil
	case rule == nil || len(rule.Key) == 0:
		return primaryKey
	default:
		return rule.Key
	}
}

// MissingNamedTables returns the tables that a rule names without wildcards, but that do not exist.
// Skip rules are ignored, and so is a rule that prepares for a rename, or is left from one.
func (r *Router) MissingNamedTables(existing []string) []string {
	var missing []string
	for _, rule := range r.rules {
		if rule.match.isLiteral() && !rule.Skip && !slices.ContainsFunc(existing, rule.match.matches) && !r.awaitsRename(rule, existing) {
			missing = append(missing, rule.match.name())
		}
	}
	return missing
}

// findRule returns the rule of a captured table, nil if the table is not captured.
func (r *Router) findRule(table string) *rule {
	switch rule := r.firstMatchingRule(table); {
	case rule == nil:
		return r.findImplicitRule(table)
	case rule.Skip || r.isStoreTarget(table) && !rule.match.isLiteral():
		return nil
	default:
		return cmp.Or(r.currentNames().unpublished[table], rule)
	}
}

// findImplicitRule returns the rule of a table that no configured rule matches, or nil.
func (r *Router) findImplicitRule(table string) *rule {
	ofStore := r.ruleForStoreOnlyTable(table)
	if ofStore != nil && !ofStore.joinOnly {
		return ofStore
	}
	return cmp.Or(r.ruleOfChild(table), r.currentNames().implicit[table], ofStore)
}
