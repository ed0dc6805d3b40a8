// Package route turns row changes into messages, according to the table rules of the config file.
//
// It guarantees that a message depends only on the rule and the change, that
// every value without a Format is valid JSON, and that a key is never guessed: a key
// that is missing from the WAL or binlog is an error, and no change is skipped. It does
// no I/O of its own and allocates nothing per row.
package route

import (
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
	needs    atomic.Pointer[needs] // of the stores; nil before SetNeeds

	described atomic.Pointer[map[string]source.Description] // the tables that take part in touches
	outdated  atomic.Bool                                   // one of them may have changed since

	encoderOf atomic.Pointer[func(Payload) (Encoder, error)] // see UseSchemas

	named map[string]claim // the topics of tables that rules name in full, by topic

	mu      sync.Mutex
	claims  map[string]claim // of the present run, by topic
	covered func() []string  // see BeginRun; nil before it
}

// New returns the router of a pipeline, whose rules package config has checked. It fails if tables that rules name in full cannot have their
// topics. Whether the tables have the columns and the key that their rules need is known later: see Columns and Topics.
func New(pipeline string, rules []Rule, enc Encoding) (*Router, error) {
	r := &Router{pipeline: pipeline, enc: enc, rules: compile(rules), named: map[string]claim{}}
	err := r.claimNamed()
	r.claims = maps.Clone(r.named)
	return r, err
}

// Captures reports whether changes of the table are wanted.
func (r *Router) Captures(table string) bool { return r.find(table) != nil }

// Rule returns the written rule that decides about the table, which may be one to skip
// it; false if there is none.
func (r *Router) Rule(table string) (Rule, bool) {
	for _, one := range r.rules {
		if one.covers(table) {
			return one.Rule, true
		}
	}
	return Rule{}, false
}

// Mentions reports whether a rule decides about the table, also to skip it, or whether stores have needed the table.
func (r *Router) Mentions(table string) bool {
	_, ok := r.Rule(table)
	return ok || r.implied(table) != nil || r.Releases(table)
}

// Refresh is the time within which all rows of a table are published again; 0: never.
func (r *Router) Refresh(table string) time.Duration {
	if one := r.find(table); one != nil {
		return one.Refresh
	}
	return 0
}

// Key names the columns of the message key of a captured table, given its
// primary key in key order.
func (r *Router) Key(table string, primaryKey []string) []string {
	switch one := r.find(table); {
	case one != nil && one.observedOnly:
		return nil
	case one == nil || len(one.Key) == 0:
		return primaryKey
	default:
		return one.Key
	}
}

// Unmatched returns the tables that rules name in full, to capture them, and
// that are not among the tables given.
func (r *Router) Unmatched(tables []string) []string {
	var missing []string
	for _, one := range r.rules {
		if one.match.literal() && !one.Skip && !slices.ContainsFunc(tables, one.match.covers) {
			missing = append(missing, one.match.name())
		}
	}
	return missing
}

// find returns the rule of a captured table, nil if the table is not captured.
func (r *Router) find(table string) *rule {
	for _, one := range r.rules {
		if !one.covers(table) {
			continue
		}
		if one.Skip {
			return nil
		}
		return one
	}
	return r.implied(table)
}
