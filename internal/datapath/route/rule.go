package route

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Rule says how the changes of matching tables are published. The first rule that matches a table
// applies, and a table without a rule is not captured.
type Rule struct {
	Match string // case-sensitive glob on schema.table, see ValidateTablePattern
	Skip  bool   // the tables are not captured
	// Spares lists the database's system schemas, which wildcards do not match. For example, the
	// pattern *.* does not capture mysql.user, but mysql.* does.
	Spares     []string
	Topic      string        // template over {pipeline}, {schema}, {table}; default "{table}"
	Payload    []Column      // default: the primary key
	Key        []string      // default: the primary key
	Delay      time.Duration // 0: no delayed messages
	Truncate   Truncate
	Tombstones bool
	Refresh    time.Duration // interval at which package backfill republishes all rows; 0: never
	// Shared says that the topic's consumers keep pipelines apart, so that other pipelines may
	// publish to the topic too.
	Shared  bool
	Notices source.NoticePolicy

	Format Format
	// KeyFormat is the template of the message key. Its placeholders are {pipeline}, {schema},
	// {table} and the columns of Key. The columns must appear in the same order as in Key. See
	// ColumnsInKeyTemplate.
	KeyFormat string

	Ignore []string // an update that changes only these columns is not published
	Track  []string // messages report the old and the new value of these columns

	Touches     []TouchRule
	Unpublished bool // publish only the touches, not the changed row itself
}

// Column is one column of the payload.
type Column struct {
	Name   string // in the payload
	Source string // in the table
}

func sourcesOf(columns []Column) []string {
	return slicesx.Map(columns, func(c Column) string { return c.Source })
}

// Truncate says whether a TRUNCATE of a table is published.
type Truncate int

// The values of Truncate.
const (
	SendTruncate Truncate = iota
	SkipTruncate
)

// Encoding says how values are encoded where JSON allows a choice.
type Encoding struct {
	BigintAsString bool // 64-bit integers as JSON strings
	BinaryAsBase64 bool // else lowercase hex
	MySQL          bool // generated WHERE conditions use MySQL syntax instead of Postgres's

	// FiniteDates replaces the dates of a document that a search engine would reject it for. The
	// infinities become the first and the last instant of four-digit years, and a zero date null.
	FiniteDates bool
}

// rule is a compiled Rule.
type rule struct {
	Rule
	match      tablePattern
	fixedTopic bool // see HasFixedTopic
	// joinOnly is set for a table that is captured only because a store's SQL query joins it.
	// Its own rows are never published, so it needs neither a message key nor payload columns.
	joinOnly  bool
	catchAll  bool // see NewWithCatchAllRule
	ofTenants bool // see defaultTenantRule
}

func compileRules(configured []Rule) []*rule {
	rules := make([]*rule, len(configured))
	for i, r := range configured {
		r.Topic = cmp.Or(r.Topic, "{table}")
		rules[i] = &rule{Rule: r, match: newTablePattern(r.Match), fixedTopic: r.HasFixedTopic()}
	}
	return rules
}

// firstMatchingRule is firstConfiguredRule, unless a skip rule has followed the table.
func (r *Router) firstMatchingRule(table string) *rule {
	return cmp.Or(r.currentNames().skips[table], r.firstConfiguredRule(table))
}

// firstConfiguredRule returns the first configured rule that matches a table, or nil.
func (r *Router) firstConfiguredRule(table string) *rule {
	if isStoreBookkeepingTable(table) {
		return nil
	}

	r.indexOnce.Do(func() {
		for _, rule := range r.rules {
			r.index.Add(rule.Match)
		}
	})

	schema, name := source.SplitName(table)
	at := r.index.first(schema, name, r.index.partial, func(at int) bool {
		rule := r.rules[at]
		return rule.match.matchesParts(table, schema, name) && (rule.match.schema == schema || !slices.Contains(rule.Spares, schema))
	})
	if at < 0 {
		return nil
	}
	return r.rules[at]
}

// chooseKeyAndPayload returns the columns of a table's message key and payload. `columns` lists the
// table's columns, or at least those that the rule names. primaryKey must be in key order.
func (r *rule) chooseKeyAndPayload(table string, columns, primaryKey []string) (key []string, payload []Column, err error) {
	if r.joinOnly {
		return nil, nil, nil
	}

	key = r.Key
	if len(key) == 0 {
		key = primaryKey
	}
	if len(key) == 0 && r.Unpublished && len(r.requiredColumns(nil, nil)) > 0 {
		// The table needs no key, because its own rows are not published. It only needs the columns
		// that say which rows of other tables to republish, such as a join table's foreign keys.
		return nil, nil, r.checkColumnsExist(table, columns, nil, nil)
	}
	if len(key) == 0 {
		return nil, nil, &kafkasync.Fault{
			Class: kafkasync.Stop,
			Kind:  faultkind.NoKey,
			What:  fmt.Sprintf("%s has no primary key, and its rule in the config file (match: %s) specifies no key columns", table, r.Match),
			Fix:   "run kafkasync check, which says how to give the table a key; or set skip: true in a rule for the table",
		}
	}

	payload = r.Payload
	if len(payload) == 0 {
		names := primaryKey
		if len(names) == 0 {
			names = key
		}
		payload = slicesx.Map(names, func(name string) Column { return Column{Name: name, Source: name} })
	}

	return key, payload, r.checkColumnsExist(table, columns, key, payload)
}

// requiredColumns returns the distinct columns that the rule needs, given the chosen key and
// payload.
func (r *rule) requiredColumns(key []string, payload []Column) []string {
	all := append(sourcesOf(payload), key...)
	for i := range r.Touches {
		all = slices.Concat(all, r.Touches[i].joinColumnsOfChangedRow(), r.Touches[i].Changed)
	}
	return slicesx.Distinct(all)
}

// checkColumnsExist returns a fault if the table lacks a column that the rule needs.
func (r *rule) checkColumnsExist(table string, columns, key []string, payload []Column) error {
	var absent []string
	for _, name := range r.requiredColumns(key, payload) {
		if !slices.Contains(columns, name) {
			absent = append(absent, fmt.Sprintf("%q", name))
		}
	}
	if absent == nil {
		return nil
	}

	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		Kind:  faultkind.MissingColumn,
		What:  fmt.Sprintf("%s has no column %s, which its table rule (match: %s) refers to", table, strings.Join(absent, " or "), r.Match),
		Fix: fmt.Sprintf("correct key:, payload:, touches: or changed: in the table rule; "+
			"the table's columns are %s", strings.Join(columns, ", ")),
	}
}

// DelayRule says that messages on the topics that match a pattern may be delivered a second
// time, after Delay.
type DelayRule struct {
	Topics string // a glob: * matches any text, and ? one character
	Delay  time.Duration
}

// DelayRules returns the topic pattern and the delay of each table rule that has
// such a delay, whether or not a matching table exists yet. Every delayed message that these rules
// can produce matches one of the results.
func (r *Router) DelayRules() []DelayRule {
	var all []DelayRule
	for _, rule := range r.rules {
		if rule.Skip || rule.Unpublished || rule.Delay == 0 {
			continue
		}

		topics := expandTemplate(rule.Topic, r.pipeline, rule.match.schema, rule.match.table)
		all = append(all, DelayRule{Topics: topics, Delay: rule.Delay})
	}
	return all
}
