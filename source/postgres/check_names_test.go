package postgres_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/quote/quotetest"
	"github.com/kafkasync/kafkasync/source"
)

func TestCheck_FixesWithHostileNamesCanBePasted(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.cfg.Publication = "shop'\"\\\n;"
	p.rules.key = map[string][]string{}

	// The role owns none of the tables, and may not read them.
	schema := []string{"CREATE TABLE canary ();"}
	for _, name := range quotetest.Names() {
		plain := func(parts ...string) string { return pgx.Identifier(parts).Sanitize() }
		schema = append(schema, "CREATE SCHEMA "+plain(name)+";")

		for kind, statements := range map[string]string{
			"keyless":  "CREATE TABLE %s (%s int NOT NULL UNIQUE);",
			"unlogged": "CREATE UNLOGGED TABLE %s (%s int PRIMARY KEY);",
			"nothing":  "CREATE TABLE %s (%s int PRIMARY KEY); ALTER TABLE %[1]s REPLICA IDENTITY NOTHING;",
			"keyed":    "CREATE TABLE %s (id int PRIMARY KEY, %s int NOT NULL UNIQUE);",
		} {
			schema = append(schema, fmt.Sprintf(statements, plain(name, kind+name), plain(name)))
			p.rules.payload[source.FullName(name, kind+name)] = nil
		}
		p.rules.key[source.FullName(name, "keyed"+name)] = []string{name}
	}
	p.runSQL(t, strings.Join(schema, ""))

	if got, want := len(p.problems(t)), 4*len(quotetest.Names()); got < want {
		t.Fatalf("got %d problems, want at least one for each of the %d tables", got, want)
	}

	// One fix uncovers the next problem.
	setting := stringSettings(t, p)[0]
	for range 5 {
		pasted := map[string]bool{}
		var script strings.Builder
		for _, f := range p.problems(t) {
			if !pasted[f.Fix] {
				script.WriteString(f.Fix + "\n")
			}
			pasted[f.Fix] = true
		}
		p.runSQL(t, "SET standard_conforming_strings = "+setting+";\n"+script.String())
	}

	p.requireNoProblems(t)
	p.runSQL(t, "TABLE canary; DROP PUBLICATION "+quote.PostgresName(p.cfg.Publication))
}

// stringSettings returns the values of standard_conforming_strings that the server accepts, the one
// that is harder to quote for first.
func stringSettings(t *testing.T, p *checkFixture) []string {
	t.Helper()
	if query(t, p.adminURL, "SELECT (current_setting('server_version_num')::int >= 190000)::text") == "true" {
		return []string{"on"}
	}
	return []string{"off", "on"}
}

func TestQuoteText_MeansTheSameUnderEverySetting(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))

	for _, setting := range stringSettings(t, p) {
		var script strings.Builder
		script.WriteString("SET standard_conforming_strings = " + setting + ";\n")
		for _, name := range quotetest.Names() {
			// A literal that differs divides by zero.
			fmt.Fprintf(&script, "SELECT 1 / (convert_to(%s, 'UTF8') = decode('%x', 'hex'))::int; %s\n",
				quote.PostgresText(name), name, quote.SQLComment(name))
		}
		p.runSQL(t, script.String())
	}
}
