package route

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// Touch makes a change of a row a change of rows of another table, too: a parent row, for example, when its child
// changes. The messages are made in touch_append.go. Either Columns or Where is set.
type Touch struct {
	Table   string   // full name of the other, touched table
	Columns []Column // Name is a column of the touched table, Source the column of the changed row that holds its value
	Where   string   // a condition on the touched table in the database's SQL; $column stands for a value of the changed row
	Changed []string // columns of the changed row: an update that changes none of them touches nothing; none: every update counts
}

// MaxTouches bounds the touches of a rule, and so the messages of one change.
const MaxTouches = 15

// reference matches a $column in Touch.Where.
var reference = regexp.MustCompile(`\$[\pL_][\pL\pN_]*`)

// sources returns the columns of the changed row that name the touched rows.
func (t *Touch) sources() []string {
	var names []string
	for _, c := range t.Columns {
		names = append(names, c.Source)
	}
	for _, name := range reference.FindAllString(t.Where, -1) {
		names = append(names, name[1:])
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// TouchProblem returns what is wrong with a touch of one of the rules, and how to correct it; "" if nothing is.
func TouchProblem(rules []Rule, t Touch) (what, fix string) {
	schema, table, ok := source.ParseName(t.Table)
	if !ok || strings.ContainsAny(schema+table, "*?") {
		return fmt.Sprintf("%q is not the name of a table", t.Table), "write the table name as schema.table, as in public.products: {id: product_id}"
	}
	if strings.Contains(t.Where, "--") || strings.Contains(t.Where, "/*") {
		return "the where condition contains a comment", "remove the comment from the condition"
	}
	for _, unclear := range []string{`\'`, `\"`, "$$"} { // where a text ends depends on the server and its settings: see quotedReference
		if strings.Contains(t.Where, unclear) {
			return "the where condition contains the unsupported quoting " + unclear,
				"write a string in single quotes, and double any quote inside it, as in 'it''s'"
		}
	}
	if name := quotedReference(t.Where); name != "" {
		return fmt.Sprintf("the where condition has the placeholder %s within quotes", name),
			fmt.Sprintf("write %[1]s without quotes, because values are quoted automatically; to use the value inside a string, "+
				"concatenate it, as in path LIKE concat(%[1]s, '%%')", name)
	}
	r := &Router{rules: compile(rules)}
	touched := r.find(t.Table)
	switch {
	case touched == nil:
		return fmt.Sprintf("no table rule captures %s", t.Table), fmt.Sprintf("add a rule for the table, such as - match: %s", t.Table)
	case touched.Unpublished:
		return fmt.Sprintf("%s has publish: false, so no messages are published for it", t.Table),
			"remove publish: false from that table's rule, or remove the table from touches"
	case touched.Tombstones:
		return fmt.Sprintf("the rule for %s sets tombstones: true", t.Table),
			"remove tombstones: true from that rule, because a message that the touches setting sends after a tombstone " +
				"would bring the deleted key back"
	case slices.Contains(r.Touched(t.Table), t.Table):
		return fmt.Sprintf("the touches settings form a cycle that leads from %s back to %[1]s", t.Table), "remove one of the touches " +
			"entries in the cycle"
	}
	return "", ""
}

// quotedReference returns the first $column of a condition that stands within quotes, or "". The quotes of its value would end them, and
// the server would run the text of a row as SQL.
func quotedReference(where string) string {
	for _, at := range reference.FindAllStringIndex(where, -1) {
		open := byte(0) // the quote that has not ended
		for i := range at[0] {
			switch c := where[i]; {
			case open == 0 && strings.IndexByte("'\"`", c) >= 0:
				open = c
			case open == c:
				open = 0
			}
		}
		if open != 0 {
			return where[at[0]:at[1]]
		}
	}
	return ""
}

// Touched returns the tables whose rows a change of the table touches, also those that are touched through another one.
func (r *Router) Touched(table string) []string {
	var all []string
	for next := []string{table}; len(next) > 0; next = next[1:] {
		one := r.find(next[0])
		if one == nil {
			continue
		}
		for _, t := range one.Touches {
			if !slices.Contains(all, t.Table) {
				all, next = append(all, t.Table), append(next, t.Table)
			}
		}
	}
	return all
}

// Touching implements source.Touching.
func (r *Router) Touching(table string) []string {
	one := r.find(table)
	if one == nil {
		return nil
	}
	var names []string
	for i := range one.Touches {
		names = append(names, one.Touches[i].sources()...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Compared returns the columns of a table that its touches name under changed. They are compared only if the log holds the old row.
func (r *Router) Compared(table string) []string {
	one := r.find(table)
	if one == nil {
		return nil
	}
	var names []string
	for i := range one.Touches {
		names = append(names, one.Touches[i].Changed...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Conditions returns the conditions by which rules touch a table, with NULL for each value of the changed row, so that check can try them.
func (r *Router) Conditions(table string) []string {
	var all []string
	for _, one := range r.rules {
		for _, t := range one.Touches {
			if t.Table == table && t.Where != "" {
				all = append(all, reference.ReplaceAllString(t.Where, "NULL"))
			}
		}
	}
	return all
}

// Unpublished reports whether the table is captured only for the rows that it touches.
func (r *Router) Unpublished(table string) bool {
	one := r.find(table)
	return one != nil && one.Unpublished
}

// HasTouches reports whether a rule has touches.
func (r *Router) HasTouches() bool {
	return slices.ContainsFunc(r.rules, func(one *rule) bool { return len(one.Touches) > 0 })
}

// isTouched reports whether a rule touches the table.
func (r *Router) isTouched(table string) bool {
	return slices.ContainsFunc(r.rules, func(one *rule) bool {
		return slices.ContainsFunc(one.Touches, func(t Touch) bool { return t.Table == table })
	})
}

// Rereads reports whether rows of the table are published again that have not changed, because of its refresh or of touches.
func (r *Router) Rereads(table string) bool { return r.Refresh(table) > 0 || r.isTouched(table) }

// Related returns the tables that take part in touches: all that are touched or whose rule names them in full, and others among those given.
func (r *Router) Related(tables []string) []string {
	var related []string
	for _, one := range r.rules {
		for _, t := range one.Touches {
			related = append(related, t.Table)
		}
		if len(one.Touches) > 0 && one.match.literal() {
			related = append(related, one.match.name())
		}
	}
	for _, table := range tables {
		if len(r.Touching(table)) > 0 {
			related = append(related, table)
		}
	}
	slices.Sort(related)
	return slices.Compact(related)
}

// CheckTouches compares the touches of all rules with the tables as they are. It returns nothing if no rule has touches.
func (r *Router) CheckTouches(described map[string]source.Description) []kafkasync.Finding {
	if !r.HasTouches() {
		return nil
	}
	var found []kafkasync.Finding
	report := func(severity kafkasync.Severity, why, fix, what string, args ...any) {
		found = append(found, kafkasync.Finding{ID: "T04", Severity: severity, What: fmt.Sprintf(what, args...), Why: why, Fix: fix})
	}
	for _, one := range r.rules {
		for i := range one.Touches {
			t := &one.Touches[i]
			parent, exists := described[t.Table]
			if !exists {
				report(kafkasync.SeverityError, "the related rows (touches) cannot be published", "correct the rule's touches "+
					"setting, create the table, or grant SELECT on it",
					"table %s (under touches in the rule for %s) does not exist, or is not visible to the database user", t.Table, one.Match)
				continue
			}
			unknown := slices.DeleteFunc(slices.Clone(t.Columns), func(c Column) bool { return slices.Contains(parent.Columns, c.Name) })
			if len(unknown) > 0 {
				report(kafkasync.SeverityError, "the related rows (touches) cannot be published", "in each column pair under "+
					"touches, the name before the colon must be a column of "+t.Table+", such as "+strings.Join(parent.PrimaryKey, ", "),
					"%s has no column %s, which is named under touches: in the rule for %s", t.Table, unknown[0].Name, one.Match)
				continue
			}
			if own, known := described[one.match.name()]; known && t.Where == "" {
				if why, fix := r.indirect(t, own, parent); why != "" {
					report(kafkasync.SeverityOK, why+", so kafkasync must query the database for the related rows, "+
						"which takes up to a second", fix,
						"a change to %s also publishes the related rows of %s (touches)", one.match.name(), t.Table)
				}
			}
		}
	}
	if found == nil {
		report(kafkasync.SeverityOK, "", "", "all tables and columns named under touches exist")
	}
	return found
}

// indirect returns why the message of a touched row cannot be made from the changed row alone, and what would help; "" if it can.
func (r *Router) indirect(t *Touch, own, parent source.Description) (why, fix string) {
	key, payload, err := r.find(t.Table).choose(t.Table, parent.Columns, parent.PrimaryKey)
	if err != nil {
		return "", "" // T03 reports it
	}
	for _, c := range payload {
		key = append(slices.Clip(key), c.Source)
	}
	for _, name := range key {
		at := slices.IndexFunc(t.Columns, func(c Column) bool { return c.Name == name })
		if at < 0 {
			return fmt.Sprintf("the touches setting provides no value for column %s, which every message of %s must contain",
				name, t.Table), "if the changed table has a column with that value, map the two columns under touches, as in {id: product_id}"
		}
		if from := t.Columns[at].Source; !own.Forms[from].Printed(parent.Forms[name]) {
			return fmt.Sprintf("the columns %s and %s.%s may format the same value differently", from, t.Table, name),
				"use the same type for both columns; for text columns, use a deterministic (binary) collation"
		}
	}
	return "", ""
}
