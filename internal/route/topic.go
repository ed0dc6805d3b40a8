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

// Topic is a topic with the requirements that the rules have for it.
type Topic struct {
	Name       string
	Tables     []string      // that are published to it, sorted
	Delay      time.Duration // the longest of its rules; 0: none
	Tombstones bool
	Truncates  bool
	Named      bool // the rules name it, so that tables may share it on purpose
}

// Topics returns the topics of the tables that are captured among those given, and of the tables that rules
// name in full, sorted by name. The error joins every topic name that Kafka does not allow, and every topic
// that two of the tables would share by accident; all other topics are returned all the same.
func (r *Router) Topics(tables []string) ([]Topic, error) {
	wanted := map[string]bool{}
	for _, one := range r.rules {
		if one.match.literal() {
			wanted[one.match.name()] = true
		}
	}
	for _, table := range tables {
		wanted[table] = true
	}
	// Topics claims nothing for the running pipelines, so it has claims of its own.
	claims := map[string]claim{}
	found := map[string]*Topic{}
	var problems []error
	for _, table := range slices.Sorted(maps.Keys(wanted)) {
		one := r.find(table)
		if one == nil || one.Unpublished {
			continue
		}
		name, err := r.claim(claims, table, one)
		if err != nil {
			problems = append(problems, err)
			continue
		}
		t := found[name]
		if t == nil {
			t = &Topic{Name: name, Named: one.fixed}
			found[name] = t
		}
		t.Tables = append(t.Tables, table)
		t.Delay = max(t.Delay, one.Delay)
		t.Tombstones = t.Tombstones || one.Tombstones
		t.Truncates = t.Truncates || one.Truncate == SendTruncate
	}
	var all []Topic
	for _, name := range slices.Sorted(maps.Keys(found)) {
		all = append(all, *found[name])
	}
	return all, errors.Join(problems...)
}

// claim is the first table that is published to a topic.
type claim struct {
	table string
	rule  *rule
}

// BeginRun is called before each run of the pipeline. It gives up the claims of earlier runs, because tables may have
// been renamed or dropped since, also while another node ran the pipeline. covered returns the tables that are
// covered now; it may be called until the next BeginRun.
func (r *Router) BeginRun(covered func() []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.claims, r.covered = maps.Clone(r.named), covered
}

// claimNamed claims the topics of all tables that rules name in full, so that
// a table that turns up later cannot take one of them.
func (r *Router) claimNamed() error {
	var problems []error
	for _, one := range r.rules {
		// A rule has no effect on a table that an earlier rule matches.
		if one.match.literal() && r.find(one.match.name()) == one {
			_, err := r.claim(r.named, one.match.name(), one)
			problems = append(problems, err)
		}
	}
	return errors.Join(problems...)
}

// Claim claims the topic of a table, which keeps it from other tables. It fails with a Fault of class Stop if
// the table cannot have it.
func (r *Router) Claim(table string) error {
	one := r.find(table)
	if one == nil {
		return fmt.Errorf("assigning a topic to %s: no table rule matches the table", table)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	_, err := r.claim(r.claims, table, one)
	return err
}

// Release gives up the topic of a table that no longer exists, so that another table can claim it. The topic
// of a table that a rule names in full stays claimed.
func (r *Router) Release(table string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.claims, func(_ string, c claim) bool { return c.table == table && !c.rule.match.literal() })
}

// topicOf claims the topic of a table whose rows are read, and returns it. Another table keeps it from that only if
// both are covered. Else one name may be the former name of the other table: rows from before a renaming come under it.
func (r *Router) topicOf(table string, one *rule) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	topic, err := r.claim(r.claims, table, one)
	if err == nil || r.covered == nil {
		return topic, err
	}
	topic, illegal := r.topicName(table, one)
	if covered := r.covered(); illegal != nil || slices.Contains(covered, table) && slices.Contains(covered, r.claims[topic].table) {
		return "", err
	}
	return topic, nil
}

// topicTouched returns the topic of a touched table. It claims nothing: if the table is left out because another one has
// its topic, that one must get it.
func (r *Router) topicTouched(table string, one *rule) (string, error) {
	r.mu.Lock()
	claims := maps.Clone(r.claims)
	r.mu.Unlock()
	return r.claim(claims, table, one)
}

// Refused returns those of the tables that cannot have their topic, mostly because a table before them in the list
// has it, with the reason. It claims nothing, so that a source can leave a table out before its first change.
func (r *Router) Refused(tables []string) map[string]error {
	claims, refused := maps.Clone(r.named), map[string]error{}
	for _, table := range tables {
		if one := r.find(table); one != nil {
			if _, err := r.claim(claims, table, one); err != nil {
				refused[table] = err
			}
		}
	}
	return refused
}

// claim claims the topic of a table in claims and returns it. Tables may share a topic if their rules say so,
// but not with tombstones, which would remove rows of the other table.
func (r *Router) claim(claims map[string]claim, table string, one *rule) (string, error) {
	if one.Unpublished {
		return "", nil
	}
	topic, err := r.topicName(table, one)
	if err != nil {
		return "", err
	}
	first, taken := claims[topic]
	switch {
	case !taken:
		claims[topic] = claim{table, one}
	case first.table == table:
	default:
		if why, risk, fix := SharingProblem(first.rule.Rule, one.Rule); why != "" {
			return "", &kafkasync.Fault{
				Class: kafkasync.Stop, What: fmt.Sprintf("topic %s would be shared by %s "+
					"and %s, but %s", topic, first.table, table, why), Risk: risk, Fix: fix,
			}
		}
	}
	return topic, nil
}

// SharingProblem returns why tables of two rules cannot have the same topic, what would be at risk, and how to correct it; "" if they can.
func SharingProblem(a, b Rule) (why, risk, fix string) {
	switch {
	case a.Tombstones || b.Tombstones:
		return "a table with tombstones needs its own topic", "a tombstone for a row of one table would remove a row of " +
			"the other table", "set a different topic for one of the tables"
	case !a.FixedTopic() || !b.FixedTopic():
		return "tables can share a topic only if both table rules name the topic explicitly",
			"a consumer could mistake rows of one table for rows of the other",
			"set a different topic for one of the tables; or, to share the topic on purpose, name it in both table rules"
	}
	return "", "", ""
}

// FixedTopic reports whether the rule names one topic for all of its tables, so that they may share it on purpose.
func (r *Rule) FixedTopic() bool {
	return !strings.Contains(r.Topic, "{schema}") && !strings.Contains(r.Topic, "{table}")
}

// FirstTopic returns the topic of the rule's tables, and whether that is known before the tables are. Else it is that of a table x.x.
func (r *Rule) FirstTopic(pipeline string) (topic string, known bool) {
	schema, table, literal := ParseMatch(r.Match)
	if !literal {
		schema, table = "x", "x"
	}
	return expand(r.Topic, pipeline, schema, table), literal || r.FixedTopic()
}

// topicName expands the rule's template for a table.
func (r *Router) topicName(table string, one *rule) (string, error) {
	schema, name := source.SplitName(table)
	topic := expand(one.Topic, r.pipeline, schema, name)
	if LegalTopic(topic) {
		return topic, nil
	}
	return "", &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("the topic of %s would be %q, which is not a valid Kafka topic name", table, topic),
		Fix: fmt.Sprintf("add a table rule (match: %s) above the rule that now matches the table. In the new rule, set skip: true, "+
			"or set a valid topic name (at most 249 characters of a-z, A-Z, 0-9, ., _ and -)",
			table),
	}
}

func expand(template, pipeline, schema, table string) string {
	return strings.NewReplacer("{pipeline}", pipeline, "{schema}", schema, "{table}", table).Replace(template)
}

// LegalTopic applies Kafka's rule for names of topics.
func LegalTopic(name string) bool {
	if name == "" || len(name) > 249 || name == "." || name == ".." {
		return false
	}
	for i := range len(name) {
		switch c := name[i]; {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '.', c == '_', c == '-':
		default:
			return false
		}
	}
	return true
}
