package route

import (
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/datapath/credential"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Names holds what the past of some tables adds to their rules. Package naming decides it.
type Names struct {
	// Former maps each name under which a renamed table is still published to the table's name.
	Former map[string]string
	// Skipped maps the new name of a skipped table to the name in its skip rule.
	Skipped map[string]string
	// Withheld lists the tables that get no messages of their own, because of a credential.
	Withheld []string
}

// nameRules is a compiled Names.
type nameRules struct {
	Names

	formerOf map[string][]string // by current name, sorted

	// These hold rules by table.
	skips       map[string]*rule // those that have followed a table
	unpublished map[string]*rule // in place of a configured rule
	implicit    map[string]*rule // of renamed tables that no configured rule matches
}

// SetNames replaces the router's Names, which the caller must not modify afterwards. A stream
// caches what the router says of a table, so meanwhile only a name that it has not met may change.
func (r *Router) SetNames(names Names) {
	n := &nameRules{
		Names:       names,
		formerOf:    map[string][]string{},
		skips:       map[string]*rule{},
		unpublished: map[string]*rule{},
		implicit:    map[string]*rule{},
	}

	for table, named := range names.Skipped {
		if r.IsUnnamed(table) {
			n.skips[table] = r.firstConfiguredRule(named)
		}
	}
	for _, table := range names.Withheld {
		n.unpublished[table] = r.firstConfiguredRule(table).withoutMessages()
	}

	for _, former := range slices.Sorted(maps.Keys(names.Former)) {
		table := names.Former[former]
		n.formerOf[table] = append(n.formerOf[table], former)

		switch old, now := r.firstConfiguredRule(former), r.firstConfiguredRule(table); {
		case now == nil:
			n.implicit[table] = old.withoutMessages()
		case !old.Unpublished && !now.Unpublished && r.expandTopic(former, old) == r.expandTopic(table, now):
			n.unpublished[former] = old.withoutMessages()
		}
	}
	r.names.Store(n)
}

// withoutMessages returns a rule that captures the same columns, and publishes only touches.
func (r *rule) withoutMessages() *rule {
	silent := *r
	silent.Unpublished = true
	silent.Format = Format{}
	silent.KeyFormat = ""
	return &silent
}

func (r *Router) expandTopic(table string, rule *rule) string {
	schema, name := source.SplitName(table)
	return expandTemplate(rule.Topic, r.pipeline, schema, name)
}

func (r *Router) currentNames() nameRules {
	if n := r.names.Load(); n != nil {
		return *n
	}
	return nameRules{}
}

// IsNamed reports whether the config file names a table: by a rule without a wildcard, or under
// touches. The user has then decided about that table.
func (r *Router) IsNamed(table string) bool {
	rule := r.firstConfiguredRule(table)
	return rule != nil && rule.match.isLiteral() || r.IsNamedByTouch(table)
}

// IsUnnamed reports whether a wildcard captures a table that the config file does not name.
func (r *Router) IsUnnamed(table string) bool {
	rule := r.firstConfiguredRule(table)
	return rule != nil && !rule.Skip && !r.IsNamed(table)
}

// IsSkippedByName reports whether a table has a skip rule without a wildcard.
func (r *Router) IsSkippedByName(table string) bool {
	rule := r.firstConfiguredRule(table)
	return rule != nil && rule.Skip && rule.match.isLiteral()
}

// CanKeepName reports whether the rules allow a renamed table to be published under a former name.
// The rows of inheriting tables would not reach that name.
func (r *Router) CanKeepName(former, table string) bool {
	old, now := r.firstMatchingRule(former), r.firstMatchingRule(table)
	return old != nil && !old.Skip && (now == nil || !now.Skip) && r.FamilyOf(table) == nil
}

// TablesWithoutRule returns the tables that are captured for the consumers of others, although no
// rule matches them: inheriting tables, and renamed ones.
func (r *Router) TablesWithoutRule() []string {
	return slices.AppendSeq(r.ChildrenWithoutRule(), maps.Keys(r.currentNames().implicit))
}

// WithholdsAnyOf reports whether a store's table, or that of one of its tenants, is withheld.
func (r *Router) WithholdsAnyOf(storeTable string) bool {
	return slices.ContainsFunc(r.currentNames().Withheld, func(table string) bool { return source.IsAmongTables(table, []string{storeTable}) })
}

// sharesTopicWithNewName reports whether a former name has no messages, because those of the new
// name reach the same topic.
func (r *Router) sharesTopicWithNewName(former string) bool {
	n := r.currentNames()
	return n.Former[former] != "" && n.unpublished[former] != nil
}

// NameOfTouched returns the name under which the touched rows of a table are published.
func (r *Router) NameOfTouched(table string) string {
	if r.sharesTopicWithNewName(table) {
		return r.currentNames().Former[table]
	}
	return table
}

// rulesOf returns the rule of a captured table, followed by those of its former names.
func (r *Router) rulesOf(table string) []*rule {
	rules := slicesx.Map(append([]string{table}, r.currentNames().formerOf[table]...), r.findRule)
	return slices.DeleteFunc(rules, func(rule *rule) bool { return rule == nil })
}

// columnsOfFormerNames returns the columns of a table that the rules of its former names need.
func (r *Router) columnsOfFormerNames(table string, available, primaryKey []string) (wanted []string, _ error) {
	for _, rule := range r.rulesOf(table)[1:] {
		key, payload, err := rule.chooseKeyAndPayload(table, available, primaryKey)
		if err != nil {
			return nil, err
		}
		wanted = append(wanted, rule.requiredColumns(key, payload)...)
	}
	return wanted, nil
}

// SetScreen sets a function that hears of each table before its first message. credential is the
// result of CredentialIn. The function may call SetNames, to withhold the table.
func (r *Router) SetScreen(screen func(table, credential string)) { r.screen.Store(&screen) }

// screenedRule returns the rule for the messages of a table, or nil.
func (r *Router) screenedRule(table *source.Table) *rule {
	// These changes precede the rename, or belong to a new table, so no other name has them.
	if table.RenamedTo == "" && r.sharesTopicWithNewName(table.Name) {
		return r.firstConfiguredRule(table.Name)
	}

	if screen := r.screen.Load(); screen != nil && r.HasConsumers(table.Name) && !r.IsUnpublishedTable(table.Name) {
		types := map[string]source.Type{}
		for i, t := range table.Types {
			types[table.Columns[i]] = t
		}
		(*screen)(table.Name, r.CredentialIn(table.Name, table.Columns, table.PrimaryKey, types))
	}
	return r.findRule(table.Name)
}

// CredentialIn returns a column in a table's messages that looks like a credential, or "". In many
// frameworks, the key of a session or a token is the cookie or the token itself. Only names and
// types can tell, so a config file that names the table is believed.
func (r *Router) CredentialIn(table string, columns, primaryKey []string, types map[string]source.Type) string {
	rule := r.firstConfiguredRule(table)
	if !r.IsUnnamed(table) || rule.Unpublished {
		return ""
	}

	key, payload, _ := rule.chooseKeyAndPayload(table, columns, primaryKey) // the source reports the error
	for _, column := range slices.Concat(key, sourcesOf(payload)) {
		named := credential.IsColumn(column) || credential.IsTable(table) && slices.Contains(primaryKey, column)
		if named && credential.FitsType(types[column].Base) {
			return column
		}
	}
	return ""
}

// awaitsRename reports whether a rule's missing table is another name of an existing one: only the
// rules of these two name their topic. Among more, the missing one may as well be a typo.
func (r *Router) awaitsRename(missing *rule, existing []string) bool {
	name := missing.match.name()
	if !missing.fixedTopic || r.currentNames().Former[name] != "" && !r.sharesTopicWithNewName(name) {
		return false
	}

	others := slicesx.Filter(r.rules, func(other *rule) bool { return other != missing && !other.Skip && other.Topic == missing.Topic })
	return len(others) == 1 && others[0].match.isLiteral() && slices.ContainsFunc(existing, others[0].match.matches)
}
