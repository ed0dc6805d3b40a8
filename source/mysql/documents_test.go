package mysql_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/datapath/route/routetest"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/internal/rowstest"
)

// Package documents has the tests that all databases share.

func TestLoader_SupportsEveryTypeInDocumentAndKey(t *testing.T) {
	tier.Set(t, tier.Smoke)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server)
		payload, tables := createTypeTables(t, db, server)
		routetest.AssertDocumentsMatchRows(t, func(s source.Selector) routetest.Loadable { return db.newSource(t, s) },
			[]route.Rule{{Match: db.name + ".v", Payload: payload}, {Match: db.name + ".*"}}, tables)
	})
}

// createTypeTables creates the table v, with a column of each type, and a table for each type of
// key.
func createTypeTables(t *testing.T, db *database, server *devstack.MySQL) ([]route.Column, []string) {
	types := slices.DeleteFunc(rowstest.Types(), func(k rowstest.Type) bool {
		manyAlike := strings.HasPrefix(k.Name, "decimal(") && !strings.HasPrefix(k.Name, "decimal(65") &&
			!strings.HasPrefix(k.Name, "decimal(10,") ||
			strings.HasPrefix(k.Name, "char(20) character set") || strings.HasPrefix(k.Name, "text character set")
		return manyAlike || k.Only != "" && k.Only != server.Flavour()
	})

	columns := []string{"id int PRIMARY KEY"}
	payload := []route.Column{{Name: "id", Source: "id"}}
	schema := []string{"SET sql_mode = 'ALLOW_INVALID_DATES', time_zone = '+00:00'"}
	tables := []string{db.name + ".v"}
	var inserts []string

	for i := range types {
		k, column := &types[i], fmt.Sprintf("c%d", i)
		columns = append(columns, column+" "+k.Name)
		payload = append(payload, route.Column{Name: column, Source: column})
		// An ENUM prints its invalid value like this element, so two rows have one key.
		key := canBeKey(k) && !strings.HasSuffix(k.Name, ", '')")

		if key {
			schema = append(schema,
				fmt.Sprintf("CREATE TABLE k%d (v %s, PRIMARY KEY (v))", i, strings.TrimSuffix(k.Name, " null")))
			tables = append(tables, fmt.Sprintf("%s.k%d", db.name, i))
		}

		for _, s := range k.Values {
			inserts = append(inserts, fmt.Sprintf("INSERT INTO v (id, %s) VALUES (%d, %s)", column, len(inserts), s.SQL))
			if key {
				// Some are equal as keys.
				inserts = append(inserts, fmt.Sprintf("INSERT IGNORE INTO k%d VALUES (%s)", i, s.SQL))
			}
		}
	}
	// InnoDB has a limit for rows of so many columns.
	db.run(t, strings.Join(schema, "; "), "CREATE TABLE v ("+strings.Join(columns, ", ")+") ENGINE=MyISAM",
		strings.Join(inserts, "; "))
	return payload, tables
}
