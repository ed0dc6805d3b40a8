package mysql_test

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/pgtable/pgtabletest"
	"github.com/kafkasync/kafkasync/source"
)

// unrepresentable matches the reasons for the values that Postgres cannot hold: text with a NUL
// character, and dates that do not exist.
var unrepresentable = regexp.MustCompile(`unsupported Unicode escape|0x00|date/time field value out of range`)

// The expected values are those of ordinary documents, which other tests compare with the server's.
func TestLoader_CopiesEveryTypeToPostgresTable(t *testing.T) {
	tier.Set(t, tier.MySQL)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server)
		_, tables := createTypeTables(t, db, server)
		router, err := route.New("shop", []route.Rule{{Match: db.name + ".*"}}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}

		loader := db.newSource(t, router).NewLoader(func() source.Position { return "" })
		defer loader.Close(t.Context())

		conn, err := pgx.Connect(t.Context(), devtest.Database(t)+"?timezone=UTC")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close(context.Background()) }()

		for i, table := range tables {
			pgtabletest.CopyTableToTargetAndVerify(t, loader, router, table, conn, func(rejected map[string]error) {
				for id, why := range rejected {
					if !unrepresentable.MatchString(why.Error()) {
						t.Errorf("%s, key %.100q: got the rejection %v, want none", table, id, why)
					}
				}
				if i == 0 {
					requireSameValues(t, loader.NewDocumentReader(source.Query{Table: table}), conn, rejected)
				}
			})
		}
	})
}

// requireSameValues compares each value of the table v with the text of its copy.
func requireSameValues(t *testing.T, documents source.Documents, conn *pgx.Conn, rejected map[string]error) {
	keys, _, err := documents.Keys(t.Context(), "", 10_000)
	if err != nil {
		t.Fatal(err)
	}

	var batch pgx.Batch
	invalid := regexp.MustCompile(`\x00|\\u0000|^0000-|^\d{4}-(00|\d\d-00|02-3)`)
	err = documents.Load(t.Context(), keys, func(i int, fields []source.Field, refused error) error {
		for _, f := range fields[1:] {
			want, got := string(f.Value.Bytes), "concat(%s)"
			switch {
			case f.Value.Kind == source.Null:
				continue
			case f.Value.Kind == source.Binary:
				want = fmt.Sprintf(`\x%x`, want)
			case strings.HasPrefix(want, "0000-00-00"):
				want, got = "null", "coalesce(%s::text, 'null')"
			case rejected[keys[i]] != nil && invalid.MatchString(want):
				continue
			case f.As == source.JSON:
				want, got = "true", "(%s = '"+strings.ReplaceAll(strings.ReplaceAll(want, "'", "''"), "%", "%%")+"')::text"
			case timestamp.MatchString(want):
				want = strings.NewReplacer("T", " ", "Z", "+00").Replace(want)
			}

			float := f.Value.Kind == source.Float
			sql := "SELECT " + fmt.Sprintf(got, f.Name) + " FROM copy.v WHERE id = " + keys[i]
			batch.Queue(sql).QueryRow(func(row pgx.Row) error {
				var text string
				if err := row.Scan(&text); err != nil || text != want && (!float || !sameFloat(text, want)) {
					t.Errorf("row %s, column %s: got %.100q, %v and the rejection %v, want %.100q",
						keys[i], f.Name, text, err, rejected[keys[i]], want)
				}
				return nil
			})
		}
		return refused
	})

	if err != nil || batch.Len() < len(keys)/2 {
		t.Fatalf("got %d values of %d rows and %v, want most rows to have one", batch.Len(), len(keys), err)
	}
	if err := conn.SendBatch(t.Context(), &batch).Close(); err != nil {
		t.Fatal(err)
	}
}

var timestamp = regexp.MustCompile(`^\d{4}-\d\d-\d\dT`)

func sameFloat(a, b string) bool {
	x, errX := strconv.ParseFloat(a, 64)
	y, errY := strconv.ParseFloat(b, 64)
	return errX == nil && errY == nil && x == y
}
