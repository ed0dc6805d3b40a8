package postgres_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/pgtable/pgtabletest"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
)

func TestLoader_CopiesEveryTypeExactlyToTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	router, err := route.New("shop", []route.Rule{{Match: "public.*"}}, route.Encoding{
		BigintAsString: true, BinaryAsBase64: true,
	})
	if err != nil {
		t.Fatal(err)
	}

	s, conn, tables := postgres.TypeTables(t, router)
	loader := s.NewLoader(func() source.Position { return "" })
	defer loader.Close(t.Context())

	for _, table := range tables {
		pgtabletest.CopyTableToTargetAndVerify(t, loader, router, table, conn, func(rejected map[string]error) {
			// The text of a row contains the text of each column.
			query := "SELECT r::text FROM " + table + " r"
			copied := "SELECT r::text FROM " + strings.Replace(table, "public", "copy", 1) + " r"
			var differing []string
			sql := fmt.Sprintf("SELECT ARRAY((%s EXCEPT %s) UNION ALL (%[2]s EXCEPT %[1]s))", query, copied)
			err := conn.QueryRow(t.Context(), sql).Scan(&differing)
			if err != nil || len(differing) > 0 || len(rejected) > 0 {
				t.Errorf("%s: got the differing rows %.300q, the rejections %v and %v, want none",
					table, differing, rejected, err)
			}
		})
	}
}
