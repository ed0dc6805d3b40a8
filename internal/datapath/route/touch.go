package route

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// TouchRule makes a change to a row also publish rows of another table, the target. For example,
// it publishes the parent row when a child row changes. Either Columns or Where is set.
// touch_append.go builds the messages.
type TouchRule struct {
	Table string // full name of the table whose rows are republished
	// Columns selects the row to republish, like a foreign key. In each element, Name is a column
	// of Table and Source is a column of the changed row; their values must be equal.
	Columns []Column
	// Where is an SQL condition that selects the rows of Table to republish. $column stands for a
	// value of the changed row, as in category_id = $id.
	Where string
	// Changed lists columns of the changed row. An update republishes rows of Table only if it
	// changes one of them, or a column that Columns or Where uses. If Changed is empty, every
	// update does.
	Changed []string
}

// MaxTouchRules is the maximum number of touch entries in one table rule. Each entry republishes
// rows of another table, so this also limits how many messages one change produces.
const MaxTouchRules = 15

// columnPlaceholder matches a $column in TouchRule.Where.
var columnPlaceholder = regexp.MustCompile(`\$[\pL_][\pL\pN_]*`)

// joinColumnsOfChangedRow returns the columns of the changed row whose values select the rows
// to republish, such as a foreign key to the parent row.
func (t *TouchRule) joinColumnsOfChangedRow() []string {
	names := sourcesOf(t.Columns)
	for _, name := range columnPlaceholder.FindAllString(t.Where, -1) {
		names = append(names, name[1:])
	}

	return slicesx.SortedSet(names)
}

// ValidateTouchRule returns what is wrong with a touch rule (an entry of the `touches` setting),
// and the suggested remedy. Both are "" if t is valid.
func ValidateTouchRule(rules []Rule, t TouchRule) (what, fix string) {
	schema, table, ok := source.ParseName(t.Table)
	if !ok || strings.ContainsAny(schema+table, "*?") {
		return fmt.Sprintf("%q is not the name of a table", t.Table),
			"write the table name as schema.table, as in public.products: {id: product_id}"
	}

	if strings.Contains(t.Where, "--") || strings.Contains(t.Where, "/*") {
		return "the where condition contains a comment", "remove the comment from the condition"
	}
	for _, unclear := range []string{`\'`, `\"`, "$$"} {
		// With this kind of quoting, the server and its settings determine where an SQL string
		// ends, so findPlaceholderInsideQuotes would be unreliable.
		if strings.Contains(t.Where, unclear) {
			return "the where condition contains the unsupported quoting " + unclear,
				"write a string in single quotes, and double any quote inside it, as in 'it''s'"
		}
	}

	if name := findPlaceholderInsideQuotes(t.Where); name != "" {
		return fmt.Sprintf("the where condition has the placeholder %s within quotes", name),
			fmt.Sprintf("write %[1]s without quotes, because values are quoted automatically; to use the value inside a string, "+
				"concatenate it, as in path LIKE concat(%[1]s, '%%')", name)
	}

	r := &Router{rules: compileRules(rules)}
	touched := r.findRule(t.Table)
	switch {
	case touched == nil:
		return fmt.Sprintf("no table rule captures %s", t.Table), "add a rule for the table, such as - " + source.MatchOf(t.Table)
	case touched.Unpublished:
		return fmt.Sprintf("%s has publish: false, so no messages are published for it", t.Table),
			"remove publish: false from that table's rule, or remove the table from touches"
	case touched.Tombstones:
		return fmt.Sprintf("the rule for %s sets tombstones: true", t.Table),
			"remove tombstones: true from that rule, because a message that the touches setting sends after a tombstone " +
				"would bring the deleted key back"
	case slices.Contains(r.TablesRepublishedByChangeTo(t.Table), t.Table):
		return fmt.Sprintf("the touches settings form a cycle that leads from %s back to %[1]s", t.Table),
			"remove one of the touches entries in the cycle"
	}
	return "", ""
}

// findPlaceholderInsideQuotes returns the first $column placeholder that is inside quotes, or "".
// Such a placeholder would allow SQL injection, because each value is inserted with its own quotes.
// For example, '$name' would become two empty strings with the row's text between them, and the
// server would execute that text as SQL.
func findPlaceholderInsideQuotes(where string) string {
	for _, at := range columnPlaceholder.FindAllStringIndex(where, -1) {
		open := byte(0) // the currently open quote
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

// TablesRepublishedByChangeTo returns the tables whose rows are republished, directly or
// indirectly, when the given table changes: by the `touches` setting, or as its ancestors.
func (r *Router) TablesRepublishedByChangeTo(table string) []string {
	var all []string
	for next := []string{table}; len(next) > 0; next = next[1:] {
		rule := r.findRule(next[0])
		if rule == nil {
			continue
		}

		touched := slicesx.Map(rule.Touches, func(t TouchRule) string { return r.NameOfTouched(t.Table) })
		ancestors := slicesx.Map(r.ancestorsOf(next[0]), func(f *source.Family) string { return f.Parent })

		for _, table := range slices.Concat(touched, ancestors) {
			if !slices.Contains(all, table) {
				all = append(all, table)
				next = append(next, table)
			}
		}
	}
	return all
}

// ColumnsReferencingParents implements source.ResendRules. When a row of the table
// changes, the returned columns determine which rows of other tables are republished (the `touches`
// setting). They are typically foreign keys.
func (r *Router) ColumnsReferencingParents(table string) []string {
	return r.collectTouchColumns(table, (*TouchRule).joinColumnsOfChangedRow)
}

// ColumnsNeedingOldValue returns the columns in the table's TouchRule.Changed lists. An update
// that changes one of them republishes rows of other tables. Detecting such a change requires the
// old row in the WAL or binlog.
func (r *Router) ColumnsNeedingOldValue(table string) []string {
	return r.collectTouchColumns(table, func(t *TouchRule) []string { return t.Changed })
}

// collectTouchColumns calls columnsOf for each touch rule of a table, and returns all the
// resulting column names, sorted and without duplicates.
func (r *Router) collectTouchColumns(table string, columnsOf func(*TouchRule) []string) []string {
	var names []string
	for _, rule := range r.rulesOf(table) {
		for i := range rule.Touches {
			names = append(names, columnsOf(&rule.Touches[i])...)
		}
	}

	return slicesx.SortedSet(names)
}

// TouchWhereClauses returns the configured WHERE conditions that select which rows of a table are
// republished when another table changes. Placeholders for the changed row's values are replaced by
// NULL, so that 'kafkasync check' can run the conditions. For example, category_id = $id becomes
// category_id = NULL.
func (r *Router) TouchWhereClauses(table string) []string {
	var all []string
	for _, rule := range r.rules {
		for _, t := range rule.Touches {
			if t.Table == table && t.Where != "" {
				all = append(all, columnPlaceholder.ReplaceAllString(t.Where, "NULL"))
			}
		}
	}
	return all
}

// IsUnpublishedTable reports whether the table has no messages of its own. Such a table is
// captured only so that its changes republish rows of other tables, or documents of stores.
func (r *Router) IsUnpublishedTable(table string) bool {
	rule := r.findRule(table)
	return rule != nil && rule.Unpublished
}

// HasTouchRules reports whether a change to one table can republish rows of another, by a rule's
// touches or by inheritance.
func (r *Router) HasTouchRules() bool {
	hasFamilies := len(r.followedFamilies().byParent) > 0
	return hasFamilies || slices.ContainsFunc(r.rules, func(rule *rule) bool { return len(rule.Touches) > 0 })
}

// isTouchTarget reports whether any rule republishes rows of the table when another table changes
// (the `touches` setting).
func (r *Router) isTouchTarget(table string) bool {
	return r.IsNamedByTouch(table) || slices.ContainsFunc(r.currentNames().formerOf[table], r.IsNamedByTouch)
}

// IsNamedByTouch reports whether a table's name stands under the touches of any rule.
func (r *Router) IsNamedByTouch(table string) bool {
	return slices.ContainsFunc(r.rules, func(rule *rule) bool {
		return slices.ContainsFunc(rule.Touches, func(t TouchRule) bool { return t.Table == table })
	})
}

// RepublishesUnchangedRows reports whether unchanged rows of a table are republished, either
// periodically (the `refresh` setting) or when a related row changes (the `touches` setting).
func (r *Router) RepublishesUnchangedRows(table string) bool {
	return r.PeriodicBackfillInterval(table) > 0 || r.isTouchTarget(table)
}

// TouchSourceAndTargetTables returns the tables that take part in touches. These are the tables
// whose rows are republished, and the tables whose changes trigger that. A rule with wildcards does
// not name its triggering tables, so those are picked from candidates.
func (r *Router) TouchSourceAndTargetTables(candidates []string) []string {
	var related []string
	for _, rule := range r.rules {
		for _, t := range rule.Touches {
			related = append(related, t.Table)
		}
		if len(rule.Touches) > 0 && rule.match.isLiteral() {
			related = append(related, rule.match.name())
		}
	}

	for _, table := range candidates {
		if len(r.ColumnsReferencingParents(table)) > 0 {
			related = append(related, table)
		}
	}

	for i, name := range related {
		related[i] = cmp.Or(r.currentNames().Former[name], name)
	}
	return slicesx.SortedSet(related)
}

// TouchErrors returns the errors of CheckTouchRules for a running pipeline, which knows that some
// tables exist. It returns none before SetTableDefinitions, and none about a table that is newer.
func (r *Router) TouchErrors(existing []string) []kafkasync.Finding {
	last := r.described.Load()
	if last == nil {
		return nil
	}

	described := map[string]source.Description{}
	for _, rule := range r.rules {
		for _, t := range rule.Touches {
			d, isDescribed := (*last)[t.Table]
			if !isDescribed {
				d.Columns = slices.Concat(described[t.Table].Columns, slicesx.Map(t.Columns, func(c Column) string { return c.Name }))
			}
			if slices.Contains(existing, t.Table) {
				described[t.Table] = d
			}
		}
	}
	return slicesx.Filter(r.CheckTouchRules(described), func(f kafkasync.Finding) bool { return f.Severity == kafkasync.SeverityError })
}

// CheckTouchRules checks the touch rules, by which a change republishes rows of another
// table, against the current table definitions. It returns nil if there are no such rules.
func (r *Router) CheckTouchRules(described map[string]source.Description) []kafkasync.Finding {
	if !r.HasTouchRules() {
		return nil
	}

	var found []kafkasync.Finding
	report := func(severity kafkasync.Severity, why, fix, what string, args ...any) {
		found = append(found, kafkasync.Finding{
			ID:       finding.Touches,
			Severity: severity,
			What:     fmt.Sprintf(what, args...),
			Why:      why,
			Fix:      fix,
		})
	}

	for _, rule := range r.rules {
		for i := range rule.Touches {
			t := &rule.Touches[i]
			parent, exists := described[t.Table]
			if !exists {
				report(kafkasync.SeverityError, "the related rows (touches) cannot be published",
					"correct the rule's touches setting, create the table, or grant SELECT on it",
					"table %s (under touches in the rule for %s) does not exist, or is not visible to the database user", t.Table, rule.Match)
				continue
			}

			unknown := slicesx.WithoutFunc(t.Columns, func(c Column) bool { return slices.Contains(parent.Columns, c.Name) })
			if len(unknown) > 0 {
				report(kafkasync.SeverityError, "the related rows (touches) cannot be published", "in each column pair under "+
					"touches, the name before the colon must be a column of "+t.Table+", such as "+strings.Join(parent.PrimaryKey, ", "),
					"%s has no column %s, which is named under touches: in the rule for %s", t.Table, unknown[0].Name, rule.Match)
				continue
			}

			if own, known := described[rule.match.name()]; known && t.Where == "" {
				if why, fix := r.whyParentNeedsQuery(t, own, parent); why != "" {
					report(kafkasync.SeverityOK, why+", so kafkasync must query the database for the related rows, "+
						"which takes up to a second", fix,
						"a change to %s also publishes the related rows of %s (touches)", rule.match.name(), t.Table)
				}
			}
		}
	}

	if found == nil {
		report(kafkasync.SeverityOK, "", "", "all tables and columns named under touches exist")
	}
	return found
}

// whyParentNeedsQuery returns why the parent of a changed row cannot be republished from the
// changed row's values alone, and must be read from the database. It also returns the suggested
// remedy. Both are "" if no query is needed.
func (r *Router) whyParentNeedsQuery(t *TouchRule, child, parent source.Description) (why, fix string) {
	key, payload, err := r.findRule(t.Table).chooseKeyAndPayload(t.Table, parent.Columns, parent.PrimaryKey)
	if err != nil {
		return "", "" // 'kafkasync check' reports this error as finding T03
	}

	for _, name := range slices.Concat(key, sourcesOf(payload)) {
		at := slices.IndexFunc(t.Columns, func(c Column) bool { return c.Name == name })
		if at < 0 {
			return fmt.Sprintf("the touches setting provides no value for column %s, which every message of %s must contain",
				name, t.Table), "if the changed table has a column with that value, map the two columns under touches, as in {id: product_id}"
		}

		if from := t.Columns[at].Source; !child.Forms[from].FormatsValuesSameAs(parent.Forms[name]) {
			return fmt.Sprintf("the columns %s and %s.%s may format the same value differently", from, t.Table, name),
				"use the same type for both columns; for text columns, use a deterministic (binary) collation"
		}
	}
	return "", ""
}
