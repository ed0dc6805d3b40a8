package route

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// DefaultDelay is the delay of a rule that sets none.
const DefaultDelay = 5 * time.Minute

// StoreRule returns the rule for a store's table that no written rule mentions. cluster is the name in the config file. The rule matches
// all tables, so a pipeline applies it only to those in Needs.
func StoreRule(cluster string) Rule {
	return Rule{Match: "*.*", Topic: cluster + ".store.{schema}.{table}", Delay: DefaultDelay}
}

// StoreNaming returns the topics and the delay of StoreRule.
func StoreNaming(cluster string) Naming {
	return Naming{Topics: cluster + ".store.*", Delay: DefaultDelay}
}

// NewForStores returns a router for loading documents, in which every table without a written rule has the StoreRule.
func NewForStores(cluster, pipeline string, rules []Rule, enc Encoding) (*Router, error) {
	return New(pipeline, append(slices.Clip(rules), StoreRule(cluster)), enc)
}

// Needs is what the stores need of a pipeline besides its written rules. A written rule wins: a table that it skips is not captured.
type Needs struct {
	Rule  Rule                    // for the Roots: see StoreRule
	Roots []string                // the tables that have a document for each row
	Reads map[string]source.Reads // by table, the columns whose changes are followed
	// Released are tables that were captured only for stores, and that no store needs any more. Their coverage ends as with a skip rule.
	Released []string
}

// needs is Needs, ready for use.
type needs struct {
	Needs

	root, other *rule
}

// SetNeeds replaces the needs of the stores. It must be called between runs, because a source caches what the router answers.
func (r *Router) SetNeeds(n Needs) {
	rules := compile([]Rule{n.Rule, {Match: "*.*", Unpublished: true}})
	rules[1].observedOnly = true
	r.needs.Store(&needs{Needs: n, root: rules[0], other: rules[1]})
}

// implied returns the rule of a table that only stores need; nil if none does.
func (r *Router) implied(table string) *rule {
	n := r.needs.Load()
	if n == nil {
		return nil
	}
	if slices.Contains(n.Roots, table) {
		return n.root
	}
	if _, read := n.Reads[table]; read {
		return n.other
	}
	return nil
}

// Releases reports whether a table was captured only for stores, and is not needed any more.
func (r *Router) Releases(table string) bool {
	n := r.needs.Load()
	return n != nil && slices.Contains(n.Released, table)
}

// HasRules reports whether a written rule captures tables.
func (r *Router) HasRules() bool {
	return slices.ContainsFunc(r.rules, func(one *rule) bool { return !one.Skip })
}

// Observed implements source.Observing.
func (r *Router) Observed(table string, columns []string) []string {
	n := r.needs.Load()
	if n == nil {
		return nil
	}
	reads := n.Reads[table]
	return slices.DeleteFunc(slices.Clone(columns), func(name string) bool { return !reads.All && !slices.Contains(reads.Columns, name) })
}

// OnlyObserved implements source.Observing.
func (r *Router) OnlyObserved(table string) bool {
	one := r.find(table)
	return one != nil && one.observedOnly
}

// KeyWriter makes private messages from the keys of a table. It is used by one goroutine at a time.
type KeyWriter struct {
	plan  *plan
	kinds []source.Kind // by column of the key, the kind that an integer gets; 0: the value keeps its kind
	row   []source.Value
}

// NewKeyWriter returns the writer of a table's messages for one consumer. Their payload lacks the columns that are not in the key.
func (r *Router) NewKeyWriter(table string, now source.Description, consumer string) (*KeyWriter, error) {
	one := r.find(table)
	if one == nil || one.Unpublished {
		return nil, fmt.Errorf("preparing messages for table %s: no table rule publishes the table", table)
	}
	key, payload, err := one.choose(table, now.Columns, now.PrimaryKey)
	if err != nil {
		return nil, err
	}
	topic, err := r.topicTouched(table, one)
	if err != nil {
		return nil, err
	}
	layout := &source.Table{Name: table, Columns: keyThenPayload(key, payload), PrimaryKey: now.PrimaryKey}
	w := &KeyWriter{plan: r.planOf(layout, one, topic, key, payload), row: make([]source.Value, len(layout.Columns))}
	w.plan.blank.For = consumer
	for _, name := range key {
		w.kinds = append(w.kinds, integerKind(now.Forms[name]))
	}
	return w, w.plan.useFormat(payload, now.Types)
}

// Append appends the update message of the row with a key, unless the transaction of cause has sent it already. Of cause it uses only
// the fields that name the transaction.
func (w *KeyWriter) Append(dst []kafkasync.Message, buf *Buffer, cause *source.Change, key []source.Value) ([]kafkasync.Message, error) {
	if len(key) != len(w.kinds) {
		return dst, fmt.Errorf("a row key for %s has %d columns, but the table's key has %d columns", w.plan.table.Name, len(key), len(w.kinds))
	}
	for i, kind := range w.kinds {
		if w.row[i] = key[i]; kind != 0 {
			w.row[i].Kind = kind
		}
	}
	at := len(buf.bytes)
	dst, err := w.plan.append(dst, buf, cause, kafkasync.Updated, w.row, nil)
	if err != nil {
		return dst, err
	}
	if last := len(dst) - 1; !buf.recent.add(&dst[last]) {
		buf.bytes = buf.bytes[:at]
		return dst[:last], nil
	}
	return dst, nil
}

// keyThenPayload returns the columns of the key, followed by the other columns of the payload.
func keyThenPayload(key []string, payload []Column) []string {
	columns := slices.Clone(key)
	for _, c := range payload {
		if !slices.Contains(columns, c.Source) {
			columns = append(columns, c.Source)
		}
	}
	return columns
}

// integerKind returns the kind of the values of an integer column; 0 for any other column.
func integerKind(f source.Form) source.Kind {
	switch f {
	case source.FormInt:
		return source.Int
	case source.FormBigInt:
		return source.BigInt
	default:
		return 0
	}
}

// Touches reports whether a written touch sends the rows of root that a lookup would find for a change of table. key is that of root.
func (r *Router) Touches(table, root string, key []string, l *source.Lookup) bool {
	written, _ := r.Rule(table)
	equals := l.Equals
	if l.Direct {
		equals = key
	}
	return slices.ContainsFunc(written.Touches, func(t Touch) bool {
		pairs := t.equalities()
		if t.Table != root || len(equals) == 0 || len(pairs) != len(equals) {
			return false
		}
		for i, name := range equals {
			if !slices.Contains(pairs, Column{Name: name, Source: l.Inputs[i]}) {
				return false
			}
		}
		compared := slices.Concat(t.Changed, t.sources())
		uncompared := func(name string) bool { return !slices.Contains(compared, name) }
		return len(t.Changed) == 0 || !l.Reads.All && !slices.ContainsFunc(l.Reads.Columns, uncompared)
	})
}

// equality matches a term of a touch's condition that compares a column with a column of the changed row.
var equality = regexp.MustCompile("^[\"`]?([a-z0-9_]+)[\"`]? ?= ?\\$([a-z0-9_]+)$")

// equalities returns the pairs of columns by which a touch names rows; nil if its condition is more than such pairs.
func (t *Touch) equalities() (pairs []Column) {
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
