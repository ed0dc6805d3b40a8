package setup

import (
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/source"
)

// statement matches the statements in a fix that add what a store needs. Others, such as for a foreign key, take a decision.
var statement = regexp.MustCompile(`(?:^|\n|; )((?:CREATE (?:INDEX|PUBLICATION) |GRANT |ALTER ROLE [^;]* REPLICATION|ALTER SYSTEM SET wal_level|` +
	`ALTER (?:TABLE [^;]* (?:REPLICA IDENTITY|ADD INDEX)|PUBLICATION [^;]* ADD TABLE) )[^;]*)`)

const (
	restartComment = " -- then restart Postgres"
	sqlReference   = "run the SQL below"
)

var repeatedReference = regexp.MustCompile(sqlReference + `(\s+` + sqlReference + `)+`)

// sqlSteps returns the SQL of all findings: first what is required, then what only makes the store faster.
func sqlSteps(problems []Finding) string {
	var text strings.Builder
	var seen, all []string
	for _, f := range problems {
		all = append(all, statementsOf(f.Fix)...)
	}
	for _, required := range []bool{true, false} {
		heading := "  Required: run these statements in the database, as the owner of the tables or an administrator:\n"
		if !required {
			heading = "  Optional: the store is correct without these statements, but applies changes faster with them:\n"
		}
		for _, f := range problems {
			for _, sql := range statementsOf(f.Fix) {
				isRequired := f.Severity == kafkasync.SeverityError || strings.HasPrefix(sql, "GRANT SELECT")
				if required != isRequired || slices.Contains(seen, sql) || isRedundantGrant(sql, all) {
					continue
				}
				seen = append(seen, sql)
				text.WriteString(heading + "    " + sql + "\n")
				heading = ""
			}
		}
	}
	return text.String()
}

// isRedundantGrant reports whether sql grants SELECT only on tables whose whole schema another statement grants to the same role.
func isRedundantGrant(sql string, all []string) bool {
	rest, isGrant := strings.CutPrefix(sql, "GRANT SELECT ON ")
	tables, role, _ := strings.Cut(rest, " TO ")
	return isGrant && !slices.ContainsFunc(strings.Split(tables, ", "), func(table string) bool {
		schema, _, _ := strings.Cut(table, ".")
		return !slices.Contains(all, "GRANT SELECT ON ALL TABLES IN SCHEMA "+schema+" TO "+role)
	})
}

// withoutListedSQL returns the findings with a reference in place of the statements that sqlSteps lists, so that init prints each once.
func withoutListedSQL(problems []Finding) []Finding {
	problems = slices.Clone(problems)
	for i := range problems {
		f := &problems[i]
		for _, sql := range statementsOf(f.Fix) {
			f.Fix = strings.Replace(f.Fix, strings.TrimSuffix(sql, restartComment), sqlReference, 1)
		}
		f.Fix = repeatedReference.ReplaceAllString(f.Fix, sqlReference)
	}
	return problems
}

func statementsOf(fix string) (all []string) {
	for line := range strings.Lines(fix) {
		line, _, _ = strings.Cut(line, " -- ") // a comment may offer an alternative
		for _, m := range statement.FindAllStringSubmatch(strings.TrimSpace(line), -1) {
			if sql := m[1] + ";"; strings.Contains(line, sql) && !strings.Contains(sql, "...") {
				if strings.HasPrefix(sql, "ALTER SYSTEM") {
					sql += restartComment
				}
				all = append(all, sql)
			}
		}
	}
	return all
}

// lacksPrivilege reports whether a GRANT would fix an error.
func lacksPrivilege(err error) bool {
	_, fault := kafkasync.FaultOf(err)
	return strings.HasPrefix(fault.Fix, "GRANT ")
}

// mentioned returns the other tables whose names the query contains, except those that cannot be published. It stands in for the trace
// while the database refuses to plan the query.
func (s *draftStore) mentioned(c catalog) (found []string) {
	words := strings.FieldsFunc(strings.ToLower(s.Query), func(r rune) bool { return strings.ContainsRune(" \t\n.,;()\"`", r) })
	own, _ := source.SplitName(s.Table)
	for _, table := range c.tables {
		schema, name := source.SplitName(table)
		named := slices.Contains(words, strings.ToLower(name)) && (schema == own || slices.Contains(words, strings.ToLower(schema)))
		if _, unfit := c.unfit[table]; named && !unfit && table != s.Table {
			found = append(found, table)
		}
	}
	return found
}

// withGuessedRules returns the draft that init checks. With a rule for each guessed dependency, the check asks for all privileges and
// for the whole publication in one round.
func (d *draft) withGuessedRules() *draft {
	checked := *d
	if d.guessed {
		checked.Rules = slices.Clone(d.Rules)
		for _, table := range d.dependencies {
			if !slices.ContainsFunc(d.Rules, func(r draftRule) bool { return route.Covers(r.Match, table) }) {
				checked.Rules = append(checked.Rules, draftRule{Match: table, Topic: "{schema}.{table}"})
			}
		}
	}
	return &checked
}
