package naming

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
)

// maxListed is how many tables one problem names.
const maxListed = 5

// Report is what a Keeper adds to the status. It is immutable.
type Report struct {
	Problems []kafkasync.Fault
	// Moves lists the renamed tables whose consumers would have to read another topic.
	Moves []Move
}

// Move is the rename of a table that has changed its topic.
type Move struct {
	Former, Table   string
	OldTopic, Topic string // Topic is "" if the table has none
}

// Report returns the state as of the last poll of this node's last run.
func (k *Keeper) Report() *Report { return k.report.Load() }

func (k *Keeper) newReport(covered []source.Coverage, renames source.Renames) *Report {
	return &Report{
		Problems: slices.Concat(k.unmatchedRules(covered, renames), k.brokenTouches(covered), k.inheritedSkips(), k.credentials(covered)),
		Moves:    k.moves(renames),
	}
}

// isUndecided reports whether a rename is too recent to tell what becomes of the former name.
func isUndecided(c source.Coverage) bool {
	return c.RenamedTo != "" && !c.IsFormerName() && time.Since(c.Drop().At) < swapTime+pollInterval
}

// knownTables returns the tables that exist, and the names whose fate is still open. The status
// announces the truncate of a dropped table.
func (k *Keeper) knownTables(covered []source.Coverage) []string {
	dropped := slicesx.Set(source.TablesOf(slicesx.Filter(covered, source.Coverage.IsDropped)))
	unlisted := slicesx.WithoutFunc(k.cfg.Catalog.Tables(), func(table string) bool { return dropped[table] })

	listed := slicesx.Filter(covered, func(c source.Coverage) bool { return !c.IsDropped() || c.AwaitsTruncate() || isUndecided(c) })
	return slices.AppendSeq(slices.Concat(source.TablesOf(listed), unlisted), maps.Keys(k.cfg.Catalog.CaptureProblems()))
}

// unmatchedRules reports the rules that name a table which the database lacks.
func (k *Keeper) unmatchedRules(covered []source.Coverage, renames source.Renames) (found []kafkasync.Fault) {
	if len(k.cfg.Router.MissingNamedTables(nil)) == 0 { // all rules have wildcards
		return nil
	}

	var absent []string
	for _, name := range k.cfg.Router.MissingNamedTables(k.knownTables(covered)) {
		if !renames[name].IsFormerName() {
			absent = append(absent, name)
			continue
		}

		fix := "change the rule to " + source.MatchOf(renames[name].RenamedTo)
		if topic, isPublished := k.cfg.Router.TopicOf(name); isPublished {
			fix = "deploy consumers that accept both names; then " + fix + ", with topic: " + quote.Name(topic.Name)
		}
		found = append(found, kafkasync.Fault{
			What: fmt.Sprintf("the rule for %s matches no table, but still applies to %s, which had that name", name, renames[name].RenamedTo),
			Risk: "the rule is lost if another table takes the name",
			Fix:  fix,
		})
	}
	if len(absent) == 0 {
		return found
	}

	return append(found, kafkasync.Fault{
		What: "a rule matches no table: the database has no " + human.ListUpTo(absent, maxListed),
		Risk: "if the table has another name now, its consumers and its touches miss its changes",
		Fix:  "correct the rule's match, or remove the rule; 'kafkasync check' suggests similar names",
	})
}

// brokenTouches reports the touches whose table or columns the database lacks.
func (k *Keeper) brokenTouches(covered []source.Coverage) []kafkasync.Fault {
	if !k.cfg.Router.HasTouchRules() {
		return nil
	}

	known := slices.AppendSeq(k.knownTables(covered), maps.Keys(k.routed))
	return slicesx.Map(k.cfg.Router.TouchErrors(known), func(f kafkasync.Finding) kafkasync.Fault {
		return kafkasync.Fault{What: f.What, Risk: f.Why, Fix: f.Fix}
	})
}

// inheritedSkips reports the names that a wildcard would publish, but for a skip rule of another.
func (k *Keeper) inheritedSkips() []kafkasync.Fault {
	k.mu.Lock()
	defer k.mu.Unlock()

	tables := slicesx.Filter(slices.Sorted(maps.Keys(k.record.Skipped)), k.cfg.Router.IsUnnamed)
	if len(tables) == 0 {
		return nil
	}

	renames := slicesx.Map(tables, func(table string) string { return k.record.Skipped[table] + " to " + table })
	fault := kafkasync.Fault{
		What: "a skipped table stays skipped, although its rule no longer matches it: it was renamed from " + human.ListUpTo(renames, maxListed),
		Risk: "the table is published if its old rule is removed",
	}
	return []kafkasync.Fault{*fault.WithFix(adviseRules(tables, "if the table may be published"))}
}

// credentials reports the credentials that a wildcard matches.
func (k *Keeper) credentials(covered []source.Coverage) (found []kafkasync.Fault) {
	k.mu.Lock()
	defer k.mu.Unlock()

	var withheld, published []string
	for _, c := range covered {
		switch known, isKnown := k.record.Credentials[c.Table]; {
		case !isKnown || c.IsGone():
		case known.IsWithheld:
			withheld = append(withheld, c.Table)
		default:
			published = append(published, c.Table)
		}
	}

	if len(withheld) > 0 {
		fault := kafkasync.Fault{
			What: "a wildcard rule withholds the tables whose keys look like credentials: " + k.listColumns(withheld),
			Risk: "consumers get no messages for these tables",
		}
		found = append(found, *fault.WithFix(adviseRules(withheld, "if the column is no secret")))
	}
	if len(published) > 0 {
		fault := kafkasync.Fault{
			What: "a wildcard rule still publishes columns that look like credentials: " + k.listColumns(published),
			Risk: "whoever reads the topics could use these sessions or tokens",
		}
		fix := adviseRules(published, "if the column is no secret") + "\nif it is one, delete the topic, and revoke those sessions or tokens"
		found = append(found, *fault.WithFix(fix))
	}
	return found
}

// listColumns names the credentials of some tables. The caller holds k.mu.
func (k *Keeper) listColumns(tables []string) string {
	columns := slicesx.Map(tables, func(table string) string { return table + "." + k.record.Credentials[table].Column })
	return human.ListUpTo(slicesx.SortedSet(columns), maxListed)
}

// adviseRules returns the fix that gives each of some tables a rule of its own.
func adviseRules(tables []string, whenToPublish step.List) step.List {
	lines := []step.List{"put these rules first under the pipeline's tables, leave out 'skip: true' " + whenToPublish + ", and restart the nodes:"}
	for _, table := range tables[:min(len(tables), maxListed)] {
		lines = append(lines, step.Config("  - {"+source.MatchOf(table)+", skip: true}"))
	}

	if len(tables) > maxListed {
		lines = append(lines, "one skip rule with a wildcard can stand for many tables")
	}
	return step.Join("\n", lines...)
}

// moves returns the renames after which nothing is published under the former name.
func (k *Keeper) moves(renames source.Renames) (found []Move) {
	for _, name := range slices.Sorted(maps.Keys(renames)) {
		c := renames[name]
		old, hadTopic := k.cfg.Router.TopicOf(name)
		if !c.HasMoved() || isUndecided(c) || !hadTopic || !k.cfg.Router.HasConsumers(name) {
			continue
		}

		table := renames.Last(name).RenamedTo
		if now, _ := k.cfg.Router.TopicOf(table); now.Name != old.Name {
			found = append(found, Move{Former: name, Table: table, OldTopic: old.Name, Topic: now.Name})
		}
	}
	return found
}
