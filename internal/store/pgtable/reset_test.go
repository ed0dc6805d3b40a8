package pgtable_test

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/pgtable"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func TestResetColumns_ResetsOnlyWhatLeavesQuery(t *testing.T) {
	tier.Set(t, tier.Stores)
	db := newDatabase(t)
	db.exec("CREATE TABLE users (id int PRIMARY KEY, email text, role text NOT NULL DEFAULT 'none', note text DEFAULT 'new')")

	reindex := func(generation, announced string, query ...string) target.Target {
		t.Helper()
		dest := open(t, pgtable.Config{URL: db.url, Table: "public.users", Columns: columns(1, query...)})

		got, err := dest.Writer.(target.ColumnResetter).ColumnsToReset(t.Context())
		if err != nil || fmt.Sprint(got) != announced {
			t.Fatalf("fill %s: got %v and %v, want %s", generation, got, err, announced)
		}
		must(t, dest.Marker.Create(t.Context(), generation, target.Owner{}))
		return dest
	}
	finish := func(dest target.Target, generation string) error {
		return dest.Writer.(target.ColumnResetter).ResetColumns(t.Context(), generation)
	}
	const summary = "SELECT concat_ws(' ', count(email), max(role), min(role), max(note)) FROM users"

	var docs []target.Document
	for id := range 1200 {
		body := fmt.Appendf(nil, `{"id":"%d","email":"a@example.com","role":"admin"}`, id)
		docs = append(docs, target.Document{ID: strconv.Itoa(id), Version: 1, Body: body})
	}
	_, err := reindex("1", "[]", "id", "integer", "email", "text", "role", "text").Writer.Write(t.Context(), "1", docs)
	must(t, err)
	db.exec("UPDATE users SET note = 'mine'")

	// The next reindex takes over what an unfinished one has left, unless the column is back.
	unfinished := reindex("2", `["email" "role"]`, "id", "integer")
	third := reindex("3", `["email"]`, "id", "integer", "role", "text")
	if finish(unfinished, "2") == nil {
		t.Error("got no error for a replaced reindex, want one")
	}
	must(t, finish(third, "3"))
	db.requireResult(summary, "0 admin admin mine")

	db.exec("UPDATE users SET email = 'mine'")
	must(t, finish(third, "3"))
	must(t, finish(reindex("4", `["role"]`, "id", "integer"), "4"))
	db.requireResult(summary, "1200 none none mine")
}
