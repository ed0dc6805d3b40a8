package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/database"
	"github.com/kafkasync/kafkasync/internal/human"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/source"
)

// catalog holds the tables of a database.
type catalog struct {
	tables []string                     // sorted
	unfit  map[string]kafkasync.Finding // why a table cannot be published as it is
}

// inspect asks the database for its tables.
func (d *draft) inspect(ctx context.Context) (catalog, error) {
	found, err := d.inspectAs(ctx)
	var wrong *flavourError
	if errors.As(err, &wrong) { // a URL that starts with mysql:// is usual for MariaDB too
		other := map[string]string{"mysql": "mariadb", "mariadb": "mysql"}[d.Kind]
		d.URL = strings.Replace(d.URL, d.Kind+"://", other+"://", 1)
		d.Kind = other
		found, err = d.inspectAs(ctx)
	}
	return found, err
}

// flavourError is the error for a MariaDB that is read as a MySQL, or the other way round.
type flavourError struct{ error }

func (d *draft) inspectAs(ctx context.Context) (catalog, error) {
	all := *d
	all.Pipeline, all.Rules = "init", []draftRule{{Match: "*.*"}}
	cfg, err := all.parse("")
	if err != nil {
		return catalog{}, err
	}
	p := cfg.Pipelines[0]
	if d.Pipeline == "" && d.Kind == "postgres" {
		d.Pipeline = pipelineName(databaseOf(p.Postgres.URL))
	}
	router, err := route.New(p.Name, p.Rules, p.Encoding)
	if err != nil {
		return catalog{}, fmt.Errorf("reading the table rules: %w", err)
	}
	seen := &tableRecorder{Router: router}
	findings := database.Check(ctx, cfg, p, seen, database.CheckOptions{})
	if err := ctx.Err(); err != nil {
		return catalog{}, fmt.Errorf("inspecting the database: interrupted: %w", context.Cause(ctx))
	}
	if !slices.ContainsFunc(findings, func(f kafkasync.Finding) bool { return f.ID == "T01" }) { // the tables were not reached
		return catalog{}, unreachable(findings)
	}
	slices.Sort(seen.tables)
	c := catalog{tables: slices.Compact(seen.tables), unfit: map[string]kafkasync.Finding{}}
	c.judge(findings, router)
	return c, nil
}

// unreachable returns the finding that ended a check of a database.
func unreachable(findings []kafkasync.Finding) error {
	var last kafkasync.Finding
	for _, f := range findings {
		if f.Severity == kafkasync.SeverityError {
			last = f
		}
	}
	err := notWritten(last)
	if last.ID == "M02" {
		return &flavourError{err}
	}
	return err
}

// judge finds the tables that cannot be published, by the errors that name them.
func (c *catalog) judge(findings []kafkasync.Finding, router *route.Router) {
	// Other errors that name tables, such as a missing privilege, are mended on the server, not by leaving tables out.
	ofTables := []string{"T03", "P11", "P12", "P13", "P14", "M20", "M21", "M22", "R05"}
	for _, f := range findings {
		if f.Severity != kafkasync.SeverityError || !slices.Contains(ofTables, f.ID) {
			continue
		}
		for word := range strings.FieldsSeq(f.What) {
			table := strings.TrimRight(word, ",:;")
			if _, is := slices.BinarySearch(c.tables, table); is && c.unfit[table].ID == "" {
				// The rule of the draft is none of the user's.
				f.What, _, _ = strings.Cut(f.What, ", and its rule")
				c.unfit[table] = f
			}
		}
	}
	for _, table := range c.tables {
		if _, err := router.Topics([]string{table}); err != nil && c.unfit[table].ID == "" {
			c.unfit[table] = kafkasync.FindingOf("K02", err)
		}
	}
}

// everything returns the patterns for all tables: one for each schema.
func (d *draft) everything(tables []string) []string {
	var patterns []string
	for _, table := range tables {
		schema, _ := source.SplitName(table)
		if d.database == "" || schema == d.database {
			patterns = append(patterns, source.FullName(schema, "*"))
		}
	}
	if len(patterns) == 0 { // no tables yet
		return []string{cmp.Or(map[string]string{"postgres": "public"}[d.Kind], d.database, "*") + ".*"}
	}
	slices.Sort(patterns)
	return slices.Compact(patterns)
}

// choose makes the rules for the tables that the patterns match. Those that cannot be published get a
// rule that leaves them out and says why, because check would refuse the file without it.
func (d *draft) choose(c catalog, patterns []string) {
	matched := map[string][]string{}
	names := map[string]bool{}
	topic := "" // that of the table's name
	var rules []draftRule
	for _, table := range c.tables {
		at := slices.IndexFunc(patterns, func(p string) bool { return route.Covers(p, table) })
		if at < 0 {
			continue
		}
		if why, unfit := c.unfit[table]; unfit && patterns[at] != table { // check says what keeps a table back that was asked for
			rules = append(rules, draftRule{Match: table, Skip: true, Comments: []string{"left out: " + oneLine(why.What), "to publish it: " + oneLine(why.Fix)}})
			d.left = append(d.left, table)
			continue
		}
		_, name := source.SplitName(table)
		if names[name] { // two schemas have a table of that name, and would share a topic
			topic = "{schema}.{table}"
		}
		names[name] = true
		matched[patterns[at]] = append(matched[patterns[at]], name)
		d.captured++
	}
	for _, p := range patterns {
		comment := "matches no table yet"
		if names := matched[p]; len(names) > 0 {
			comment = human.Count(len(names), "table") + ": " + oneLine(say(names))
		}
		rules = append(rules, draftRule{Match: p, Topic: topic, Comments: []string{comment}})
	}
	d.Rules = rules
	if d.Pipeline == "" {
		schema, _ := source.SplitName(patterns[0])
		d.Pipeline = pipelineName(schema)
	}
}

// oneLine makes a comment of a text that may have any character.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
