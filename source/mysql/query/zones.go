package query

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

const checkingZones = "checking the query's time zones"

// requireKnownZones refuses a query that names a time zone which the server lacks. CONVERT_TZ would
// return NULL without a warning. Each connection checks, because a replica or a new primary may
// lack the time zone tables.
func (s *documentStatement) requireKnownZones(ctx context.Context) error {
	zones, err := s.zonesOfQueryAndViews(ctx)
	if err != nil {
		return err
	}

	for _, zone := range zones {
		// With ANSI_QUOTES, what looks like a string may be a column, which this statement lacks.
		isUnknown, err := server.QueryRow[bool](ctx, s.session, checkingZones, "SELECT CONVERT_TZ(NOW(), '+00:00', "+zone+") IS NULL")
		if err != nil && !isRefusal(err) {
			return err
		}

		if isUnknown {
			return &kafkasync.Fault{
				Class: kafkasync.Wait,
				What:  "the query for " + s.spec.Table + " cannot be used",
				Err:   &source.QueryError{Err: fmt.Errorf("the server does not know the time zone %s, so CONVERT_TZ returns NULL", zone)},
				Fix: "correct the zone's name in the query; or, if it is right, load the time zone tables of each server, " +
					"with mysql_tzinfo_to_sql or mariadb-tzinfo-to-sql",
			}
		}
	}
	return nil
}

// zonesOfQueryAndViews returns the zone literals of the query, and of the views that it reads.
func (s *documentStatement) zonesOfQueryAndViews(ctx context.Context) (zones []string, err error) {
	seen := []string{s.spec.Table}
	for texts := []string{s.text.SQL}; len(texts) > 0; {
		var lookups []string
		for _, text := range texts {
			tokens, _ := sqltree.Lex(text, sqltree.Syntax{MySQL: true}) // the analysis reports such a query
			zones = append(zones, zoneLiterals(tokens)...)

			for _, path := range sqltree.TableNames(tokens) {
				if name := source.FullName(qualify(s.schema, path)); !slices.Contains(seen, name) {
					seen = append(seen, name)
					lookups = append(lookups, "SELECT VIEW_DEFINITION FROM information_schema.VIEWS"+catalog.Where(name))
				}
			}
		}
		if len(lookups) == 0 {
			break
		}

		if texts, err = server.Query[string](ctx, s.session, checkingZones, strings.Join(lookups, " UNION ALL ")); err != nil {
			return nil, err
		}
	}
	return slicesx.SortedSet(zones), nil
}

// zoneLiterals returns the strings that are a zone argument of CONVERT_TZ, as they are written.
func zoneLiterals(tokens []sqltree.Token) (zones []string) {
	for i := range tokens {
		inner := tokens[i].Inner
		zones = append(zones, zoneLiterals(inner)...)

		args := sqltree.SplitAtCommas(inner)
		if i == 0 || !tokens[i-1].Is("convert_tz") || len(args) != 3 {
			continue
		}

		for _, arg := range args[1:] {
			if len(arg) == 2 && strings.HasPrefix(arg[0].Word, "_") { // a character set
				arg = arg[1:]
			}
			if len(arg) == 1 && arg[0].Kind == sqltree.String {
				zones = append(zones, arg[0].Text)
			}
		}
	}
	return zones
}
