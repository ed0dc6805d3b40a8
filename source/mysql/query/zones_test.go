package query

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

func TestZoneLiterals_AreOnlyWholeZoneArguments(t *testing.T) {
	for sql, want := range map[string]string{
		`SELECT DATE(Convert_TZ('2027-01-15', "UTC", 'Europe/Berlin'))`:           `"UTC" 'Europe/Berlin'`,
		`SELECT (SELECT convert_tz(convert_tz(at, a, 'x'), _utf8mb4'y', @@zone))`: `'x' 'y'`,
		`SELECT CONVERT_TZ(at, CONCAT('Europe/', city), 'Europe/' 'Berlin')`:      ``,
		`SELECT IF(a, 'b', 'c'), 'CONVERT_TZ(a, ''b'', ''c'')', convert_tz()`:     ``,
	} {
		tokens, err := sqltree.Lex(sql, sqltree.Syntax{MySQL: true})
		if got := strings.Join(zoneLiterals(tokens), " "); err != nil || got != want {
			t.Errorf("%s: got %s (%v), want %s", sql, got, err, want)
		}
	}
}
