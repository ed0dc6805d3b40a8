package setup

import (
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
)

// quotedSQL matches a quoted name or a string, in which ; and , separate nothing.
const quotedSQL = "\"[^\"]*\"|`[^`]*`|'[^']*'"

var (
	// nextStatement matches the statement with which a line of a fix continues.
	nextStatement = regexp.MustCompile(`^\s*([A-Z](?:` + quotedSQL + "|[^;\"`'])*;)")
	// listedStatement matches the statements that add what a store needs. Others, such as for a
	// foreign key, take a decision.
	listedStatement = regexp.MustCompile(`^(CREATE (INDEX|PUBLICATION) |GRANT |ALTER ROLE .* REPLICATION|ALTER SYSTEM SET wal_level|` +
		`ALTER (TABLE .* (REPLICA IDENTITY|ADD INDEX)|PUBLICATION .* ADD TABLE) |` +
		`SET (GLOBAL|PERSIST) (binlog_format|binlog_row_image|binlog_row_metadata|enforce_gtid_consistency|gtid_mode) )`)
	// readGrant matches a GRANT with a list of objects, of which another GRANT may cover some.
	readGrant   = regexp.MustCompile(`^(GRANT (?:SELECT ON|USAGE ON SCHEMA) )((?:` + quotedSQL + "|[^\"`'])+?)( TO .+;)$")
	grantObject = regexp.MustCompile(`(?:` + quotedSQL + `|[^, ])+`)

	repeatedReference = regexp.MustCompile(sqlReference + `(\s+` + sqlReference + `)+`)
)

const sqlReference = "run the SQL below"

// sqlSteps returns the SQL of all findings, each statement once: first what is required, then what
// is recommended.
func sqlSteps(problems []Finding) string {
	var required, optional []string
	for _, f := range problems {
		for _, sql := range statementsOf(f.Fix) {
			if f.Severity == kafkasync.SeverityError || readGrant.MatchString(sql) {
				required = append(required, sql)
			} else {
				optional = append(optional, sql)
			}
		}
	}
	var text strings.Builder
	var seen []string
	list := func(heading string, statements []string) {
		for _, sql := range statements {
			if !slices.Contains(seen, sql) {
				seen = append(seen, sql)
				text.WriteString(heading + "    " + sql + remarkOn(sql) + "\n")
				heading = ""
			}
		}
	}
	list("  Required: run these statements in the database, as the owner of the tables or an administrator:\n", withoutRepeatedGrants(required))
	list("  Optional: the store is correct without these statements, but faster or more robust with them:\n", optional)
	return text.String()
}

// remarkOn returns a comment with the step that must follow a statement, or "".
func remarkOn(sql string) string {
	switch {
	case strings.HasPrefix(sql, "ALTER SYSTEM"):
		return " -- then restart Postgres"
	case strings.HasPrefix(sql, "SET GLOBAL"):
		return " -- also set this in the server's option file"
	}
	return ""
}

// withoutRepeatedGrants removes from each GRANT the objects that an earlier GRANT names, and the
// tables of a database that any GRANT covers as a whole.
func withoutRepeatedGrants(statements []string) (kept []string) {
	granted := map[string]bool{}
	for _, sql := range statements {
		m := readGrant.FindStringSubmatch(sql)
		if m == nil {
			kept = append(kept, sql)
			continue
		}
		objects := slices.DeleteFunc(grantObject.FindAllString(m[2], -1), func(object string) bool {
			database, _, _ := strings.Cut(object, "`.`")
			repeated := granted[m[1]+object+m[3]] || slices.Contains(statements, m[1]+database+"`.*"+m[3])
			granted[m[1]+object+m[3]] = true
			return repeated
		})
		if len(objects) > 0 {
			kept = append(kept, m[1]+strings.Join(objects, ", ")+m[3])
		}
	}
	return kept
}

// withoutListedSQL returns the findings with a reference in place of the statements that sqlSteps
// lists, so that init prints each once.
func withoutListedSQL(problems []Finding) []Finding {
	problems = slices.Clone(problems)
	for i := range problems {
		f := &problems[i]
		for _, sql := range statementsOf(f.Fix) {
			f.Fix = strings.Replace(f.Fix, sql, sqlReference, 1)
		}
		f.Fix = repeatedReference.ReplaceAllString(f.Fix, sqlReference)
	}
	return problems
}

// statementsOf returns the statements of a fix that init lists. A line that begins with SQL is SQL
// up to its comment, which may offer an alternative.
func statementsOf(fix string) (all []string) {
	for line := range strings.Lines(fix) {
		for m := nextStatement.FindStringSubmatch(line); m != nil; m = nextStatement.FindStringSubmatch(line) {
			if line = line[len(m[0]):]; listedStatement.MatchString(m[1]) && !strings.Contains(m[1], "...") {
				all = append(all, m[1])
			}
		}
	}
	return all
}
