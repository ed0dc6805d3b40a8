package documents_test

import (
	"slices"
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/documents"
)

func TestLoad_PreparesAgainOnlyAfterSchemaChange(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY, a int NOT NULL, b json)", "INSERT INTO t VALUES (1, 2, '[]')")
		const want = `{"id":1,"a":2,"b":[]}`
		d := db.documents(t, "t", "")
		expire := d.(interface{ ExpireStatements() []documents.Statement }).ExpireStatements
		checkDocuments(t, d, "1", want)

		before := expire()
		checkDocuments(t, d, "1", want)
		if len(before) != 1 || !slices.Equal(expire(), before) {
			t.Error("got a new statement, want the renewed one")
		}

		db.run(t, "ALTER TABLE t DROP "+db.either("CONSTRAINT t_pkey", "PRIMARY KEY")+", ADD PRIMARY KEY (a)")
		checkDocuments(t, d, "2", want, "1", "none")
	})
}

// Postgres converts a literal when it parses a statement, and the loader reuses its statements.
func TestLoad_SeesCurrentTimeInEachLoad(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY, at "+db.either("timestamptz", "timestamp(6) NULL")+")")
		conditions := []string{"at <= current_timestamp(6)"}
		if db.kind == pg {
			conditions = append(conditions, "at <= 'now'", "at <= timestamptz $$NOW()$$", `at <= E'\x6eow'`,
				"at <@ '(,now]'::tstzrange", "at <= ANY ('{now}')")
		}

		for i, condition := range conditions {
			id := strconv.Itoa(i)
			d := db.documents(t, "t", "SELECT id FROM t WHERE "+condition)
			checkDocuments(t, d, id, "none")

			db.run(t, "INSERT INTO t VALUES ("+id+", current_timestamp(6))")
			checkDocuments(t, d, id, `{"id":`+id+`}`)
		}
	})
}
