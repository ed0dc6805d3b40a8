package trace_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// zoneCases are parts of a query for the table r, which has the point in time at, the local time
// wall and the date day. A case is "select list" or "select list | clauses".
type zoneCases struct{ safe, doubtful []string }

var commonZoneCases = zoneCases{
	safe: []string{
		"at, wall, day", "upper(name), n + 1, coalesce(name, 'x')", "CAST(wall AS date), extract(year FROM wall)",
		"n | WHERE at <= now()", "n | WHERE NOT (at > CURRENT_TIMESTAMP) AND n IN (1, 2)", "n | WHERE at IS NULL OR at IS NOT NULL",
		"n | WHERE now() BETWEEN at AND at", "n | WHERE wall > '2026-01-01' AND day < wall", "n | ORDER BY at DESC, n",
		"coalesce(at, at)", "at IS NULL", "CASE WHEN at < now() THEN 'old' ELSE 'new' END", "CASE WHEN n > 1 THEN at ELSE NULL END",
		"(SELECT max(o.at) FROM r o WHERE o.at < r.at)", "(SELECT count(DISTINCT at) FROM r)", "n | WHERE at IN (SELECT at FROM r)",
		"row_number() OVER (PARTITION BY n ORDER BY at DESC)", "n | WHERE EXISTS (SELECT at, n FROM r o WHERE o.at = r.at)",
		"at | UNION ALL SELECT id, NULL FROM r", "(SELECT max(at) FROM past)", "twice(n)",
	},
	doubtful: []string{
		"n | WHERE wall <= now()", "n | WHERE at > '2026-01-01'", "n | WHERE at < wall", "n | WHERE day = CURRENT_DATE",
		"n | WHERE wall BETWEEN wall AND at", "n | WHERE wall IN (SELECT at FROM r)", "n | WHERE wall < LOCALTIMESTAMP",
		"CAST(at AS date)", "date(at)", "extract(hour FROM at)", "concat(name, at)", "coalesce(at, wall)", "n | ORDER BY date(at)",
		"CASE WHEN n > 1 THEN at ELSE wall END", "CASE at WHEN wall THEN 1 END", "CASE WHEN n > 1 THEN CASE WHEN at > day THEN 1 END END",
		"at | UNION ALL SELECT id, wall FROM r", "(SELECT max(d) FROM days)", "(SELECT date(max(x)) FROM (SELECT at AS x FROM r) s)",
		"sum(n) OVER (PARTITION BY date(at))", "n | WHERE EXISTS (SELECT 1 FROM r a JOIN r b ON a.at = b.wall)", "epoch_of(wall)",
		"(WITH RECURSIVE s (x) AS (SELECT at FROM r UNION SELECT x FROM s WHERE x < '2026-01-01') SELECT count(*) FROM s)",
	},
}

var postgresZoneCases = zoneCases{
	safe: []string{
		"(at AT TIME ZONE 'Europe/Berlin')::date", "n | WHERE wall <= now() AT TIME ZONE 'Europe/Berlin'",
		"n | WHERE wall AT TIME ZONE 'Europe/Berlin' <= now()", "(wall AT TIME ZONE 'UTC' AT TIME ZONE name)::date",
		"date_trunc('day', wall), to_char(timezone('UTC', at), 'YYYY')", "extract(epoch FROM at)::bigint * 1000",
		"n | WHERE at > now() - interval '2 hours'", "now() - at > interval '3 days'", "n | WHERE at > '2026-01-01 00:00+01'",
		"n | WHERE at IS DISTINCT FROM now() AND during @> now()", "n | WHERE coalesce(at, 'infinity') > now()",
		"to_jsonb(r) - 'name'", "coalesce((SELECT json_agg(json_build_object('at', at) ORDER BY at) FILTER (WHERE at < now()) FROM r), '[]')",
		"(SELECT string_agg(name, ',' ORDER BY at) FROM r)", "stamps, name::mood", "(SELECT sum(i) FROM generate_series(1, n) i)",
		"(SELECT DISTINCT ON (n, at) n FROM r LIMIT 1)", "(SELECT max(x) FROM berlin)",
	},
	doubtful: []string{
		"at::date", "at::text", "wall::timestamptz", "day::timestamp with time zone", "day AT TIME ZONE 'UTC'", "name::stamp",
		"date_trunc('day', at)", "date_trunc('day', day)", "to_char(at, 'YYYY')", "to_timestamp(name, 'YYYY')", "age(wall)",
		"make_timestamptz(n, 1, 1, 0, 0, 0)", "n | WHERE at > now() - interval '30 days'", "n | WHERE day = 'today'",
		"wall - at", "to_jsonb(r) ->> 'at'", "r::text", "stamps::text", "n | WHERE during @> wall::timestamptz", "timestamptz '2026-01-01'",
		"(SELECT max(d) FROM generate_series(day, day, interval '1 day') d)", "(SELECT max(s::date) FROM unnest(stamps) s)",
		"(SELECT x FROM jsonb_to_record('{}') AS j(x timestamptz))",
	},
}

var mysqlZoneCases = zoneCases{
	safe: []string{
		"DATE(CONVERT_TZ(at, @@session.time_zone, '+01:00'))", "n | WHERE wall <= CONVERT_TZ(NOW(), '+00:00', '+01:00')",
		"UNIX_TIMESTAMP(at), UNIX_TIMESTAMP()", "n | WHERE wall < UTC_TIMESTAMP()", "IF(at < NOW(), 1, 0), IFNULL(at, at)",
		"(SELECT GROUP_CONCAT(name ORDER BY at SEPARATOR ',') FROM r)", "JSON_OBJECT('a', wall)", "is_gone",
	},
	doubtful: []string{
		"NOW()", "FROM_UNIXTIME(n)", "UNIX_TIMESTAMP(wall)", "DATE_FORMAT(at, '%Y')", "JSON_OBJECT('a', at)", "n | WHERE day < CURDATE()",
		"n | WHERE at < UTC_TIMESTAMP()", "n | WHERE at > NOW() - INTERVAL 1 DAY", "CONVERT_TZ(at, '+02:00', '+01:00')", "@@time_zone", "at_day",
	},
}

func (db *database) createZoneSchema(t *testing.T) {
	const columns = "CREATE TABLE r (id int PRIMARY KEY, n int, name varchar(20), day date, "

	if db.kind == pg {
		db.run(t, "CREATE DOMAIN stamp AS timestamptz", "CREATE TYPE mood AS ENUM ('good')",
			columns+"at timestamptz, wall timestamp, during tstzrange, stamps stamp[])",
			"CREATE VIEW berlin AS SELECT (at AT TIME ZONE 'Europe/Berlin')::date AS x FROM r "+
				"WHERE at > now() - interval '90 minutes' AND at > '2026-01-01'",
			"CREATE FUNCTION twice(n int) RETURNS int RETURN abs(2 * n)",
			"CREATE FUNCTION epoch_of(t timestamp) RETURNS numeric RETURN extract(epoch FROM t::timestamptz)")
	} else {
		db.run(t, columns+"at timestamp NULL, wall datetime, is_gone int AS (at IS NULL) VIRTUAL, at_day date AS (date(at)) VIRTUAL)",
			"CREATE FUNCTION twice(n int) RETURNS int DETERMINISTIC RETURN abs(2 * n)",
			"CREATE FUNCTION epoch_of(t datetime) RETURNS bigint DETERMINISTIC RETURN unix_timestamp(t)")
	}

	db.run(t, "CREATE VIEW past AS SELECT id, at FROM r WHERE at < now()", "CREATE VIEW days AS SELECT CAST(at AS date) AS d FROM r")
}

func (db *database) analyzeZoneCase(t *testing.T, zoneCase string) *source.Trace {
	list, clauses, _ := strings.Cut(zoneCase, " | ")
	sql := "SELECT id, " + list + " AS last_one FROM r " + clauses

	tr, err := db.source.AnalyzeDependencies(t.Context(), source.Query{Table: db.table("r"), SQL: sql})
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return tr
}

func TestAnalyze_NamesWhatDependsOnTimeZone(t *testing.T) {
	for sql, want := range map[string]string{ // z is a point in time
		"SELECT * FROM r WHERE z <= now() ORDER BY z": "",
		"SELECT id FROM r WHERE x <= now()":           "now()",
		"SELECT id, date(z) AS day FROM r":            "the column z",
	} {
		for _, isMySQL := range []bool{false, true} {
			if got := analyzeAny(t, sql, isMySQL).TimeZoneUse; !strings.Contains(got, want) || want == "" && got != "" {
				t.Errorf("%s: got %q, want %q", sql, got, want)
			}
		}
	}
}

func TestTrace_DoubtsAllButKnownUsesOfPointsInTime(t *testing.T) {
	tier.Set(t, tier.Stores)
	onEachServer(t, func(t *testing.T, db *database) {
		db.createZoneSchema(t)
		own := mysqlZoneCases
		if db.kind == pg {
			own = postgresZoneCases
		}

		for _, c := range slices.Concat(commonZoneCases.safe, own.safe) {
			if got := db.analyzeZoneCase(t, c).TimeZoneUse; got != "" {
				t.Errorf("%s: got %q, want no doubt", c, got)
			}
		}

		for _, c := range slices.Concat(commonZoneCases.doubtful, own.doubtful) {
			if tr := db.analyzeZoneCase(t, c); tr.TimeZoneUse == "" || len(tr.Opaque) > 0 {
				t.Errorf("%s: got %q, want a doubt about a use that the analysis understands", c, tr.TimeZoneUse)
			}
		}
	})
}
