package query

import (
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// DiagnoseAggregates warns of aggregates without ORDER BY. Sample documents cannot reveal them,
// because the order changes with the plan, and so with the number of documents in a load. flavour
// is "mysql", "mariadb", or "" for Postgres.
func DiagnoseAggregates(sql, flavour string) (found []kafkasync.Finding) {
	syntax := sqltree.Syntax{MySQL: flavour != ""}
	tokens, _ := sqltree.Lex(sql, syntax) // the analysis of the dependencies reports such a query
	for _, name := range sqltree.UnorderedAggregates(tokens, syntax) {
		found = append(found, finding.Warning(finding.SampleDocuments,
			"the query uses "+strings.ToUpper(name)+" without ORDER BY",
			"the order of its values can change from one load to the next, so 'kafkasync store verify' reports differences, "+
				"and reconciliation rewrites correct documents",
			"order the values by a unique column, as in "+OrderedAggregate(name, flavour)))
	}
	return found
}

// OrderedAggregate returns an example that aggregates t.name in the order of t.id.
func OrderedAggregate(name, flavour string) string {
	switch {
	case name == "json_arrayagg" && flavour == "mysql": // which accepts no ORDER BY there
		return "CAST(CONCAT('[', GROUP_CONCAT(JSON_EXTRACT(JSON_ARRAY(t.name), '$[0]') ORDER BY t.id), ']') AS JSON)"
	case name == "array":
		return "ARRAY(SELECT t.name FROM ... ORDER BY t.id)"
	case name == "string_agg":
		return "STRING_AGG(t.name, ', ' ORDER BY t.id)"
	}
	return strings.ToUpper(name) + "(t.name ORDER BY t.id)"
}

// AsGeoJSON returns the expression that makes a geometry column nested GeoJSON in a document.
func AsGeoJSON(column, flavour string) string {
	if flavour == "" {
		return "ST_AsGeoJSON(" + column + ")::json"
	}
	return "JSON_EXTRACT(ST_AsGeoJSON(" + column + "), '$')" // MariaDB's function returns text
}
