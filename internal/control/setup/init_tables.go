package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/dburl"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// catalog holds the tables of a database.
type catalog struct {
	tables        []string                     // sorted
	unpublishable map[string]kafkasync.Finding // why a table cannot be published as it is
	credentials   map[string]string            // by table: the column that would publish a credential
	ofStore       string                       // the table that the user has named for a store
}

// listTables asks the database for its tables.
func (d *configDraft) listTables(ctx context.Context) (catalog, error) {
	found, err := d.tryListTables(ctx)
	if _, ok := errors.AsType[*flavourError](err); ok { // retry as the other flavour: MariaDB URLs often start with mysql://
		other := map[string]string{"mysql": "mariadb", "mariadb": "mysql"}[d.Kind]
		d.URL = strings.Replace(d.URL, d.Kind+"://", other+"://", 1)
		d.Kind = other
		found, err = d.tryListTables(ctx)
	}
	return found, err
}

// flavourError is the error for a MariaDB server that is configured as MySQL, or the reverse.
type flavourError struct{ error }

func (d *configDraft) tryListTables(ctx context.Context) (catalog, error) {
	all := *d
	all.Pipeline = "init"
	all.Rules = []draftRule{{Match: "*.*"}}
	cfg, err := all.parse("")
	if err != nil {
		return catalog{}, err
	}

	p := cfg.Pipelines[0]
	if d.Pipeline == "" && d.Kind == "postgres" {
		db, _ := dburl.Parse(p.Postgres.URL) // the config parser has accepted it
		d.Pipeline = pipelineName(db.Database())
	}
	return readCatalog(ctx, cfg, p)
}

// readCatalog lists the tables that the rules of a pipeline match.
func readCatalog(ctx context.Context, cfg *config.Config, p config.Pipeline) (catalog, error) {
	router, err := route.New(p.Name, p.Rules, p.Encoding)
	if err != nil {
		return catalog{}, fmt.Errorf("reading the table rules: %w", err)
	}

	seen := newRecordingRouter(router)
	findings := database.Check(ctx, cfg, p, seen, database.CheckOptions{})
	if err := ctx.Err(); err != nil {
		return catalog{}, fmt.Errorf("inspecting the database: interrupted: %w", context.Cause(ctx))
	}

	// Without finding T01, the database check failed before it listed the tables.
	if !hasFinding(findings, finding.CapturedTables) {
		return catalog{}, databaseCheckError(findings)
	}

	c := catalog{tables: slicesx.SortedSet(seen.tables), unpublishable: map[string]kafkasync.Finding{}}
	c.markUnpublishable(findings, router)

	c.credentials, err = findCredentials(ctx, cfg, p, seen)
	return c, err
}

// databaseCheckError returns the error for the finding that ended a database check.
func databaseCheckError(findings []kafkasync.Finding) error {
	var last kafkasync.Finding
	for _, f := range findings {
		if isError(f) {
			last = f
		}
	}

	err := configNotWrittenError(last)
	if last.ID == finding.Flavour {
		return &flavourError{err}
	}
	return err
}

// markUnpublishable marks each table that, according to the findings, cannot be published.
func (c *catalog) markUnpublishable(findings []kafkasync.Finding, router *route.Router) {
	// The IDs of the findings that make init skip a table. Other errors that name a table, such as
	// a missing privilege, are left for the user to fix on the server.
	ofTables := []string{
		finding.RuleColumns, finding.ReplicaIdentity, finding.IdentityKey, finding.WALColumns,
		finding.TableKind, finding.TableEngine, finding.NullableKey, finding.KeyEquality, finding.CompressedColumns,
	}

	for _, f := range findings {
		// A table that lacks only the statement that makes an index its key stays in the file.
		needsOnlySQL := f.ID == finding.RuleColumns && f.SQL != ""
		if !isError(f) || !slices.Contains(ofTables, f.ID) || needsOnlySQL || c.unpublishable[f.Subject].ID != "" {
			continue
		}

		// The user did not write the table's rule; init added it temporarily to list the tables.
		if f.Kind == faultkind.NoKey {
			f.What = f.Subject + " has no primary key"
		}
		toPublish, _ := faults.WithoutSkipping(f.FixSteps())
		f.Fix, f.Steps = toPublish.Fields()
		c.unpublishable[f.Subject] = f
	}

	for _, table := range c.tables {
		if _, err := router.Topics([]string{table}); err != nil && c.unpublishable[table].ID == "" {
			c.unpublishable[table] = kafkasync.FindingOf(finding.TopicAccess, err)
		}
	}
}

// patternsForAllTables returns the patterns for all tables: one for each schema.
func (d *configDraft) patternsForAllTables(tables []string) []string {
	var patterns []string
	for _, table := range tables {
		schema, _ := source.SplitName(table)
		if d.database == "" || schema == d.database {
			patterns = append(patterns, source.FullName(schema, "*"))
		}
	}

	if len(patterns) == 0 { // no tables yet
		return []string{cmp.Or(d.defaultSchema(), "*") + ".*"}
	}
	return slicesx.SortedSet(patterns)
}

// createTableRules creates the rules for the tables that the patterns match. A table that cannot be
// published gets a skip rule with the reason, because 'kafkasync check' would otherwise reject the
// file. So does a table whose key is a credential, and a framework's bookkeeping.
func (d *configDraft) createTableRules(c catalog, patterns []string) {
	matched := map[string][]string{}
	names := map[string]bool{}
	needsSchema := false
	var rules []draftRule

	for _, table := range c.tables {
		at := slices.IndexFunc(patterns, func(p string) bool { return route.PatternMatches(p, table) })
		if at < 0 {
			continue
		}

		// Skip a table only if a wildcard matched it. If the user named the table, keep it:
		// 'kafkasync check' reports if it cannot be published.
		if comments := c.whyLeftOut(table); comments != nil && hasWildcard(patterns[at]) {
			rules = append(rules, draftRule{Match: escapeReferences(source.PatternOf(table)), Skip: true, Comments: comments})
			d.skippedTables = append(d.skippedTables, table)
			continue
		}

		_, name := source.SplitName(table)
		if names[name] { // two schemas have a table of that name, and would share a topic
			needsSchema = true
		}
		names[name] = true
		matched[patterns[at]] = append(matched[patterns[at]], name)
		d.captured++
	}

	rules = groupByComments(rules)
	topic := d.topicTemplate(needsSchema)

	for _, p := range patterns {
		comment := "matches no table yet"
		if names := matched[p]; len(names) > 0 {
			comment = human.Pluralize(len(names), "table") + ": " + oneLine(joinFirstFewNames(names))
		}
		rules = append(rules, draftRule{Match: escapeReferences(p), Topic: topic, Comments: []string{comment}})
	}
	d.Rules = rules

	if d.Pipeline == "" {
		schema, _ := source.SplitName(patterns[0])
		d.Pipeline = pipelineName(schema)
	}
}

// groupByComments puts the rules that have the same comments together, and keeps the comments of
// the first one.
func groupByComments(rules []draftRule) []draftRule {
	slices.SortStableFunc(rules, func(a, b draftRule) int { return slices.Compare(a.Comments, b.Comments) })

	for i := len(rules) - 1; i > 0; i-- {
		if slices.Equal(rules[i].Comments, rules[i-1].Comments) {
			rules[i].Comments = nil
		}
	}
	return rules
}

// whyLeftOut returns the comments of a table's skip rule, or nil if the table needs none.
func (c *catalog) whyLeftOut(table string) []string {
	if isBookkeeping(table) && table != c.ofStore {
		return []string{"left out: a framework's bookkeeping, such as its migrations or jobs", "to publish it: set skip to false"}
	}
	if column, found := c.credentials[table]; found && table != c.ofStore {
		return []string{
			"left out: its key " + oneLine(column) + " looks like a credential, which every reader of the topic would get",
			"to publish it: set skip to false, if that key is no secret",
		}
	}
	if why, found := c.unpublishable[table]; found {
		what := strings.Replace(why.What, table, "the table", 1)
		return []string{"left out: " + oneLine(what), "to publish it: " + oneLine(why.Fix)}
	}
	return nil
}

// oneLine collapses whitespace, so that any text fits in a comment.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
