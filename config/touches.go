package config

import (
	"fmt"
	"slices"

	"github.com/goccy/go-yaml/ast"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

const touchFix = "name the related table, and map its key columns to columns of the changed table, " +
	`such as public.products: {id: product_id}, or give a condition, such as public.products: {where: "category_id = $id"}`

// readTouchRules reads a rule's `touches` setting: the other tables whose rows are republished
// when a row changes. validateTouchRules checks them later.
func (r *reader) readTouchRules(o *yamlMapping, one *parsedRule) {
	f, ok := o.get("touches")
	if !ok {
		return
	}

	entries, _ := r.readList(f, touchFix)
	if len(entries) > route.MaxTouchRules {
		r.reportAtValue(f, fmt.Sprintf("%s has too many entries (%d)", f.path, len(entries)),
			fmt.Sprintf("list at most %d related tables", route.MaxTouchRules))
	}

	for _, entry := range entries {
		if node, _ := r.resolveAliases(entry.node); node != nil {
			if _, ok := node.(ast.MapNode); !ok {
				r.reportAtValue(entry, entry.path+" is not a mapping from a related table to its key columns", touchFix)
				continue
			}
		}

		pairs, _ := r.readMappingEntries(entry)
		for _, pair := range pairs {
			one.rule.Touches = append(one.rule.Touches, r.readTouchRule(pair))
			one.touches = append(one.touches, pair)
		}
	}
}

// readTouchRule reads one entry under `touches`, such as `public.products: {id: product_id}`. The
// entry names a table, and selects the rows to republish by key columns or by a condition.
func (r *reader) readTouchRule(f field) route.TouchRule {
	t := route.TouchRule{Table: route.UnquoteTableName(f.key.Value)}
	columns, ok := r.readMappingEntries(f)
	if at := slices.IndexFunc(columns, func(c field) bool { return c.key.Value == "changed" }); at >= 0 {
		t.Changed = r.readColumnNames(columns[at], "list the columns to watch, such as [name], or omit the changed key to watch all columns")
		columns = slices.Delete(columns, at, at+1)
	}
	if ok && len(columns) == 0 {
		r.reportAtValue(f, f.path+" does not say which related rows to publish", touchFix)
	}

	for _, column := range columns {
		text, ok := r.readScalar(column, false)
		switch {
		case !ok:
		case column.key.Value != "where":
			t.Columns = append(t.Columns, route.Column{Name: column.key.Value, Source: text.value})
		case len(columns) > 1:
			r.reportProblem(column.key, f.path+" has both a where condition and key columns",
				"move the key columns into the condition, such as where: \"id = $product_id AND shop = $shop\"")
		default:
			t.Where = text.value
		}
	}
	return t
}

// readPublishDisabled reports whether a rule has "publish: false". Such a rule does not publish its
// own table's rows. It publishes only rows of the tables listed under `touches`.
func (r *reader) readPublishDisabled(o *yamlMapping, one *parsedRule) bool {
	publish, ok := o.readBool("publish")
	if !ok || publish {
		return false
	}

	one.rule.Unpublished = true
	if len(one.rule.Touches) == 0 {
		f, _ := o.get("publish")
		r.reportProblem(f.key, f.path+" is false and the rule lists no related tables under touches, so the rule would publish nothing",
			"list the related tables under touches; or, to ignore the table, replace publish: false with skip: true")
	}

	o.rejectKeys(o.spec.keysNarrowerThan(capturedRules), "with publish: false",
		"remove either this setting or publish: false; the related tables under touches are published with the settings of their own rules")
	return true
}

// validateTouchRules validates each table that is listed under `touches`. Rows of such a table are
// republished when another table changes. So the table must, for example, be published by another
// rule of the pipeline, and that rule must not send tombstones.
func (r *reader) validateTouchRules(rules []route.Rule, all []parsedRule) {
	for _, one := range all {
		for i, t := range one.rule.Touches {
			if what, fix := route.ValidateTouchRule(rules, t); what != "" {
				r.reportConflict(one.touches[i].key, fmt.Sprintf("%s cannot list this table under touches: %s", one.path, what), fix)
			}
		}
	}
}
