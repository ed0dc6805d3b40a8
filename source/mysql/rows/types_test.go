package rows

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/internal/rowstest"
)

// completeFromCatalog reads from information_schema the column details that the binlog lacks.
func (d *binlogDB) completeFromCatalog(t testing.TB, table string, info *TableInfo) {
	t.Helper()
	now := new(TableInfo)
	for _, c := range d.query(t, fmt.Sprintf("SELECT column_name, data_type, COALESCE(datetime_precision, 0) FROM information_schema.columns WHERE table_schema = '%s' AND table_name = '%s'", d.database, table)) {
		fraction, err := strconv.Atoi(c[2])
		if err != nil {
			t.Fatal(err)
		}
		now.Columns = append(now.Columns, ColumnInfo{Name: c[0], DataType: c[1], Fraction: fraction})
	}
	info.CompleteFromCatalog(now)
}

// The test reads a table with a column of each type. Each row has a value in one of the columns.
func TestRows_DecodesEveryTypeAsDocumented(t *testing.T) {
	tier.Set(t, tier.Integration)
	onBothServers(t, func(t *testing.T, r *binlogDB) {
		kinds := slices.DeleteFunc(rowstest.Types(), func(k rowstest.Type) bool {
			return k.Only != "" && k.Only != r.server.Flavour()
		})
		columns := []string{"id int PRIMARY KEY"}
		inserts := []string{}
		prints := []string{}
		samples := []sampleOf{}
		for i := range kinds {
			k := &kinds[i]
			column := fmt.Sprintf("c%d", i)
			columns = append(columns, column+" "+k.Name)
			first := len(samples)
			for _, s := range k.Values {
				inserts = append(inserts, fmt.Sprintf("INSERT INTO v (id, %s) VALUES (%d, %s)", column, len(samples), s.SQL))
				samples = append(samples, sampleOf{s, k, i + 1})
			}
			shown := strings.ReplaceAll(cmp.Or(k.Shown, "v"), "v", column)
			prints = append(prints,
				fmt.Sprintf("SELECT id, CONVERT(%s USING utf8mb4) FROM v WHERE id BETWEEN %d AND %d",
					shown, first, len(samples)-1))
		}

		// InnoDB has a limit for rows of so many columns, and MyISAM none that matters.
		r.run(t, "SET sql_mode = 'ALLOW_INVALID_DATES', time_zone = '+00:00'; CREATE TABLE v ("+strings.Join(columns, ", ")+") ENGINE=MyISAM; "+strings.Join(inserts, "; "))

		for _, row := range r.query(t, strings.Join(prints, " UNION ALL ")) {
			id, err := strconv.Atoi(row[0])
			if err != nil {
				t.Fatal(err)
			}
			samples[id].Want = cmp.Or(samples[id].Want, row[1])
		}

		seen := 0
		for _, e := range r.events(t) {
			for _, row := range r.rowsOf(t, e) {
				samples[seen].compare(t, row.new, strconv.Itoa(seen))
				seen++
			}
		}

		if seen != len(samples) {
			t.Errorf("got %d rows, want %d", seen, len(samples))
		}
	})
}

// sampleOf is a value in a column of its kind.
type sampleOf struct {
	rowstest.Sample
	kind   *rowstest.Type
	column int
}

// compare fails unless a row holds an id and the value, and nothing else.
func (s *sampleOf) compare(t *testing.T, row []source.Value, id string) {
	t.Helper()
	for i, got := range row {
		text := string(got.Bytes)
		kind := source.Null
		want := ""
		switch i {
		case 0:
			kind, want = source.Int, id
		case s.column:
			kind, want = s.kind.Kind, s.Want
			if kind == source.Binary {
				text = hex.EncodeToString(got.Bytes)
			}
		}
		if got.Kind != kind || text != want {
			t.Errorf("%.40s, %.60s, column %d: got kind %d %.100q, want kind %d %.100q",
				s.kind.Name, s.SQL, i, got.Kind, text, kind, want)
		}
	}
}

// rowsOf decodes all columns, using information_schema for types that the binlog does not identify.
func (d *binlogDB) rowsOf(t *testing.T, e mappedRows) []rowCopy {
	t.Helper()
	info, named, err := TableInfoOf(e.table, d.mariaDB())
	if err != nil || !named {
		t.Fatalf("%s: got no column names and %v, want names in the binlog", e.table.Table, err)
	}
	if info.NeedsCatalog() {
		d.completeFromCatalog(t, string(e.table.Table), info)
	}

	described := &TableInfo{Columns: slices.Clone(info.Columns)}
	for i := range described.Columns {
		described.Columns[i].ambiguous = true
	}
	d.completeFromCatalog(t, string(e.table.Table), described)
	if _, err := NewLayout(e.table, described, allColumns(info)); err != nil {
		t.Errorf("got %v, want information_schema to agree with the binlog", err)
	}

	l, err := NewLayout(e.table, info, allColumns(info))
	if err != nil {
		t.Fatal(err)
	}
	rows, err := copyRows(l, e)
	if err != nil {
		t.Fatal(err)
	}
	return rows
}

// allColumns returns the indexes of all columns.
func allColumns(info *TableInfo) (wanted []int) {
	for i := range info.Columns {
		wanted = append(wanted, i)
	}
	return wanted
}
