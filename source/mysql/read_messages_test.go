package mysql_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/datapath/route/routetest"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/mysql/internal/rowstest"
)

// TestReader_BackfillProducesSameMessagesAsBinlog reads a table with a column of each type, and a
// table for each type that can be a primary key.
func TestReader_BackfillProducesSameMessagesAsBinlog(t *testing.T) {
	tier.Set(t, tier.Smoke)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server)
		types := slices.DeleteFunc(rowstest.Types(), func(k rowstest.Type) bool {
			return k.Only != "" && k.Only != server.Flavour()
		})

		columns := []string{"id int PRIMARY KEY"}
		schema := []string{"CREATE TABLE done (id int PRIMARY KEY)"}
		inserts := []string{}
		payload := []route.Column{{Name: "id", Source: "id"}}

		for i := range types {
			k := &types[i]
			column := fmt.Sprintf("c%d", i)
			columns = append(columns, column+" "+k.Name)
			payload = append(payload, route.Column{Name: column, Source: column})
			if canBeKey(k) {
				schema = append(schema,
					fmt.Sprintf("CREATE TABLE k%d (v %s, PRIMARY KEY (v))", i, strings.TrimSuffix(k.Name, " null")))
			}
			for _, s := range k.Values {
				inserts = append(inserts, fmt.Sprintf("INSERT INTO v (id, %s) VALUES (%d, %s)", column, len(inserts), s.SQL))
				if canBeKey(k) {
					// Some are equal as keys.
					inserts = append(inserts, fmt.Sprintf("INSERT IGNORE INTO k%d VALUES (%s)", i, s.SQL))
				}
			}
		}

		// InnoDB has a limit for rows of so many columns, and MyISAM none that matters.
		schema = append(schema, "CREATE TABLE v ("+strings.Join(columns, ", ")+") ENGINE=MyISAM")
		const session = "SET sql_mode = 'ALLOW_INVALID_DATES', time_zone = '+00:00'; "
		db.run(t, session+strings.Join(schema, "; "))
		// The sessions of the reader must not depend on these defaults of the server.
		db.run(t, "SET GLOBAL time_zone = '-05:00', GLOBAL sql_mode = 'PAD_CHAR_TO_FULL_LENGTH'")
		defer db.run(t, "SET GLOBAL time_zone = '+00:00', GLOBAL sql_mode = DEFAULT")

		rules := []route.Rule{{Match: db.name + ".v", Payload: payload}, {Match: db.name + ".*"}}
		s, changes := db.openWithRules(t, rules)
		db.run(t, session+strings.Join(inserts, "; ")+"; INSERT INTO done VALUES (1)")
		routetest.AssertBackfillMatchesStream(t, s, rules, changes(db.name+".done"))
	})
}

// canBeKey reports whether a whole column of this type can be a primary key.
func canBeKey(k *rowstest.Type) bool {
	name, _, _ := strings.Cut(k.Name, " ")
	return !strings.HasSuffix(name, "text") && !strings.HasSuffix(name, "blob") &&
		!slices.Contains([]string{"json", "geometry", "point", "vector(3)", "char(0)", "varchar(5000)"}, name)
}

// openWithRules opens a source at the end of the binlog. until reads until a table has a row.
func (db *database) openWithRules(
	t *testing.T, rules []route.Rule,
) (s *mysql.Source, until func(table string) []source.Change) {
	t.Helper()
	router, err := route.New("shop", rules, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	s = db.newSource(t, router)
	stream := db.startStreamOf(t, s).stream

	return s, func(table string) (all []source.Change) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		for len(all) == 0 || all[len(all)-1].Table.Name != table {
			var b source.Batch // its values are kept
			if err := stream.Next(ctx, &b); err != nil {
				t.Fatalf("reading the log after %d changes: %v", len(all), err)
			}
			all = append(all, b.Changes...)
		}
		return all
	}
}
