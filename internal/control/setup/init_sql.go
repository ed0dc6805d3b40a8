package setup

import (
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
)

// quotedSQL matches a quoted identifier or a string, inside which ; and , are not separators.
const quotedSQL = "\"[^\"]*\"|`[^`]*`|'[^']*'"

var (
	// sqlStatement matches a transaction or a single statement.
	sqlStatement = regexp.MustCompile(`BEGIN;(?:` + quotedSQL + "|[^\"`'])*?COMMIT;|[A-Z](?:" + quotedSQL + "|[^;\"`'])*;")
	// readGrant matches a GRANT of read access, and captures its list of objects. The list is used
	// to remove objects that another GRANT already names.
	readGrant   = regexp.MustCompile(`^(GRANT (?:SELECT ON|USAGE ON SCHEMA) )((?:` + quotedSQL + "|[^\"`'])+?)( TO .+;)$")
	grantObject = regexp.MustCompile(`(?:` + quotedSQL + `|[^, ])+`)

	repeatedReference = regexp.MustCompile(sqlReference + `(\s+` + sqlReference + `)+`)
)

const sqlReference = "run the SQL below"

// formatFixes returns the steps that fix the problems. Those without SQL come first, because a
// restart of the server would undo a SET GLOBAL.
func formatFixes(problems []Finding) string {
	var ids []string
	for _, f := range problems {
		if f.Severity == kafkasync.SeverityError && f.SQL == "" && !slices.Contains(ids, f.ID) {
			ids = append(ids, f.ID)
		}
	}

	if len(ids) == 0 {
		return collectSQLToRun(problems)
	}
	return "  Required: fix " + strings.Join(ids, ", ") + ", as described above.\n" + collectSQLToRun(problems)
}

// collectSQLToRun returns the SQL of all findings, each statement once: first what is required,
// then what is recommended.
func collectSQLToRun(problems []Finding) string {
	var required, optional []string
	for _, f := range problems {
		for _, sql := range sqlStatement.FindAllString(f.SQL, -1) {
			// The pipeline runs without a limit on the WAL, but a new slot endangers the primary.
			if f.Severity == kafkasync.SeverityError || f.ID == finding.WALRetention || readGrant.MatchString(sql) {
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
				text.WriteString(heading + "    " + sql + formatFollowUpComment(sql) + "\n")
				heading = ""
			}
		}
	}

	list("  Required: run these statements in the database, as the owner of the tables or an administrator:\n",
		withoutRepeatedGrants(required))
	list("  Optional: the store is correct without these statements, but faster or more robust with them:\n", optional)
	return text.String()
}

// formatFollowUpComment returns an SQL comment that names the manual step needed after a statement,
// such as restarting Postgres. It returns "" if no step is needed.
func formatFollowUpComment(sql string) string {
	switch {
	case strings.HasPrefix(sql, "ALTER SYSTEM SET max_slot_wal_keep_size"):
		return " -- in MB, and at most what the disk has room for; then run SELECT pg_reload_conf()"
	case strings.HasPrefix(sql, "ALTER SYSTEM"):
		return " -- then restart Postgres"
	case strings.HasPrefix(sql, "SET GLOBAL"):
		return " -- also set this in the server's option file"
	}
	return ""
}

// withoutRepeatedGrants removes redundant objects from GRANT statements. An object is redundant if
// an earlier statement grants the same privilege on it. A table is also redundant if any statement
// grants that privilege on the table's whole database (`db`.*).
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

// replaceSQLWithSeeBelow returns the findings with "run the SQL below" in place of their SQL
// statements. init prints the statements in a separate list (see collectSQLToRun), so that each
// appears only once.
func replaceSQLWithSeeBelow(problems []Finding) []Finding {
	problems = slices.Clone(problems)
	for i := range problems {
		f := &problems[i]
		for _, sql := range sqlStatement.FindAllString(f.SQL, -1) {
			f.Fix = strings.Replace(f.Fix, sql, sqlReference, 1)
		}
		f.Fix = repeatedReference.ReplaceAllString(f.Fix, sqlReference)
	}
	return problems
}
