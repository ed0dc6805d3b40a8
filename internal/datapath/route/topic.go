package route

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// Topic is a Kafka topic's name, with the settings that the table rules require.
type Topic struct {
	Name       string
	Tables     []string      // the tables that are published to it, sorted
	Delay      time.Duration // the longest delay of its rules; 0: none
	Tombstones bool
	Truncates  bool
	Named      bool // the rules name it explicitly, so tables may share it
	OfWildcard bool // the rule of its first table has a wildcard
	Shared     bool // all its rules allow other pipelines on it: see Rule.Shared
}

// Topics returns the topics of the given tables, sorted by name. It skips tables that are not
// captured, and adds the tables that rules name without wildcards.
//
// The error lists every invalid topic name, and every topic that two tables would share by
// accident. The other topics are returned even if there is an error.
//
// The status asks every few seconds, so the last result is reused. The caller must not modify it.
func (r *Router) Topics(tables []string) ([]Topic, error) {
	needs, names := r.needs.Load(), r.names.Load()

	last := r.lastTopics.Load()
	if last == nil || last.needs != needs || last.names != names || !slices.Equal(last.tables, tables) {
		last = &topicsOfTables{tables: slices.Clone(tables), needs: needs, names: names}
		last.topics, last.err = r.findTopics(tables)
		r.lastTopics.Store(last)
	}
	return last.topics, last.err
}

// topicsOfTables is a result of Topics, with all that it depends on.
type topicsOfTables struct {
	tables []string
	needs  *storeRules
	names  *nameRules

	topics []Topic
	err    error
}

func (r *Router) findTopics(tables []string) ([]Topic, error) {
	wanted := slices.Clone(tables)
	for _, rule := range r.rules {
		if rule.match.isLiteral() {
			wanted = append(wanted, rule.match.name())
		}
	}
	slices.Sort(wanted)

	// Reserve the topics in a separate map, so that the running pipeline is not affected.
	claims := map[string]topicReservation{}
	found := map[string]*Topic{}
	var problems []error
	for _, table := range slices.Compact(wanted) {
		rule := r.findRule(table)
		if rule == nil || rule.Unpublished {
			continue
		}

		name, err := r.reserveTopicInMap(claims, table, rule)
		if err != nil {
			problems = append(problems, err)
			continue
		}

		t := found[name]
		if t == nil {
			t = &Topic{Name: name, Named: rule.fixedTopic, OfWildcard: !rule.match.isLiteral(), Shared: true}
			found[name] = t
		}

		t.Tables = append(t.Tables, table)
		t.Delay = max(t.Delay, rule.Delay)
		t.Shared = t.Shared && rule.Shared
		t.Tombstones = t.Tombstones || rule.Tombstones
		t.Truncates = t.Truncates || rule.Truncate == SendTruncate
	}

	var all []Topic
	for _, name := range slices.Sorted(maps.Keys(found)) {
		all = append(all, *found[name])
	}
	return all, errors.Join(problems...)
}

// topicReservation records the first table that is published to a topic.
type topicReservation struct {
	table string
	rule  *rule
}

// ResetTopicReservations forgets which table has reserved which topic. Call it before each start of
// the pipeline, because tables may have been renamed or dropped, possibly while another node ran
// the pipeline. capturedTables returns the currently captured tables, and may be called until the
// next reset.
func (r *Router) ResetTopicReservations(capturedTables func() []string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.claims = maps.Clone(r.literalClaims)
	r.capturedTables = capturedTables
}

// reserveTopicsOfExplicitTables claims the topics of all tables that rules name without
// wildcards, so that a table that appears later cannot take one of them.
func (r *Router) reserveTopicsOfExplicitTables() error {
	var problems []error
	for _, rule := range r.rules {
		// A rule has no effect on a table that an earlier rule matches.
		if rule.match.isLiteral() && r.findRule(rule.match.name()) == rule {
			_, err := r.reserveTopicInMap(r.literalClaims, rule.match.name(), rule)
			problems = append(problems, err)
		}
	}
	return errors.Join(problems...)
}

// ClaimTopic reserves the topic of a table, so that no other table gets it. It fails with a Fault
// of class Stop if the topic is invalid or taken.
func (r *Router) ClaimTopic(table string) error {
	rule := r.findRule(table)
	if rule == nil {
		return fmt.Errorf("assigning a topic to %s: no table rule matches the table", table)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	_, err := r.reserveTopicInMap(r.claims, table, rule)
	return err
}

// ReleaseTopic frees the topic of a table that no longer exists, so that another table can claim
// it. The topic of a table that a rule names without wildcards stays claimed.
func (r *Router) ReleaseTopic(removedTable string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.claims, func(_ string, c topicReservation) bool { return c.table == removedTable && !c.rule.match.isLiteral() })
}

// reserveTopicForChange reserves and returns the topic of a table whose rows are being routed.
// If another table has reserved the topic, that is a conflict only if both tables are currently
// captured. Otherwise the two names may belong to one renamed table, whose earlier changes still
// arrive under the old name.
func (r *Router) reserveTopicForChange(table string, rule *rule) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	topic, err := r.reserveTopicInMap(r.claims, table, rule)
	if err == nil {
		return topic, nil
	}
	if r.capturedTables == nil {
		return "", err
	}

	captured := r.capturedTables()
	topic, nameErr := r.topicName(table, rule)
	if nameErr != nil {
		return "", err
	}
	if slices.Contains(captured, table) && slices.Contains(captured, r.claims[topic].table) {
		return "", err
	}
	return topic, nil
}

// topicNameWithoutReserving returns the topic of a table whose rows are republished because another
// table has changed. It does not reserve the topic. Suppose that shop.products and public.products
// both map to the topic products, and the source has excluded public.products for that reason.
// Republishing rows of public.products must not take the topic away from shop.products.
func (r *Router) topicNameWithoutReserving(table string, rule *rule) (string, error) {
	r.mu.Lock()
	claims := maps.Clone(r.claims)
	r.mu.Unlock()
	return r.reserveTopicInMap(claims, table, rule)
}

// TablesWithUnusableTopic returns the tables that cannot be published because of their topic, each
// with the reason. Usually an earlier table in the list maps to the same topic name; the name may
// also be invalid. The method reserves no topics, so a source can use it to exclude a table before
// its first change.
func (r *Router) TablesWithUnusableTopic(tables []string) map[string]error {
	claims := maps.Clone(r.literalClaims)
	refused := map[string]error{}
	for _, table := range tables {
		if rule := r.findRule(table); rule != nil {
			if _, err := r.reserveTopicInMap(claims, table, rule); err != nil {
				refused[table] = err
			}
		}
	}
	return refused
}

// reserveTopicInMap returns a table's topic, and records in the given map that the table uses it.
// Two tables may share a topic only if both rules name it explicitly and neither enables
// tombstones. A tombstone for one table's row could remove a row of the other table.
func (r *Router) reserveTopicInMap(claims map[string]topicReservation, table string, rule *rule) (string, error) {
	if rule.Unpublished {
		return "", nil
	}

	topic, err := r.topicName(table, rule)
	if err != nil {
		return "", err
	}

	first, taken := claims[topic]
	switch {
	case !taken:
		claims[topic] = topicReservation{table, rule}
	case first.table == table:
	default:
		if why, risk, fix := TopicSharingProblem(first.rule.Rule, rule.Rule); why != "" {
			return "", &kafkasync.Fault{
				Class: kafkasync.Stop,
				What:  fmt.Sprintf("topic %s would be shared by %s and %s, but %s", topic, first.table, table, why),
				Risk:  risk,
				Fix:   fix,
			}
		}
	}
	return topic, nil
}

// TopicSharingProblem returns why the tables of two rules cannot share a topic, the risk, and the
// suggested remedy. All are "" if they can.
func TopicSharingProblem(a, b Rule) (why, risk, fix string) {
	switch {
	case a.Tombstones || b.Tombstones:
		return "a table with tombstones needs its own topic",
			"a tombstone for a row of one table would remove a row of the other table",
			"set a different topic for one of the tables"
	case !a.HasFixedTopic() || !b.HasFixedTopic():
		return "tables can share a topic only if both table rules name the topic explicitly",
			"a consumer could mistake rows of one table for rows of the other",
			"set a different topic for one of the tables; or, to share the topic on purpose, name it in both table rules"
	}
	return "", "", ""
}

// HasFixedTopic reports whether the rule's topic name is the same for every table that the rule
// matches. Those tables may then share the topic on purpose.
func (r *Rule) HasFixedTopic() bool {
	return !strings.Contains(r.Topic, "{schema}") && !strings.Contains(r.Topic, "{table}")
}

// ExampleTopic returns the topic that the rule publishes to. If the rule has wildcards and its
// topic name depends on the table, there is no single topic. known is then false, and the result is
// the topic that a table x.x would get.
func (r *Rule) ExampleTopic(pipeline string) (topic string, known bool) {
	schema, table, literal := ParseTablePattern(r.Match)
	if !literal {
		schema, table = "x", "x"
	}
	return expandTemplate(r.Topic, pipeline, schema, table), literal || r.HasFixedTopic()
}

// topicName expands the rule's template for a table.
func (r *Router) topicName(table string, rule *rule) (string, error) {
	topic := r.expandTopic(table, rule)
	if IsValidTopicName(topic) {
		return topic, nil
	}

	return "", &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("the topic of %s would be %q, which is not a valid Kafka topic name", table, topic),
		Fix: fmt.Sprintf("add a table rule (%s) above the rule that now matches the table. In the new rule, set skip: true, "+
			"or set a valid topic name (at most 249 characters of a-z, A-Z, 0-9, ., _ and -)",
			source.MatchOf(table)),
	}
}

func expandTemplate(template, pipeline, schema, table string) string {
	if !strings.Contains(template, "{") {
		return template
	}
	return strings.NewReplacer("{pipeline}", pipeline, "{schema}", schema, "{table}", table).Replace(template)
}

const topicCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"

// IsValidTopicName reports whether Kafka accepts a topic name.
func IsValidTopicName(name string) bool {
	return len(name) <= 249 && name != "" && name != "." && name != ".." && strings.TrimLeft(name, topicCharacters) == ""
}
