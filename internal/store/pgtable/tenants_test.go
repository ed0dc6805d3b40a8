package pgtable_test

import (
	"context"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/pgtable"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

func openForTenants(t *testing.T, db database) target.Target {
	t.Helper()
	query := func(ctx context.Context) ([]source.ResultColumn, error) {
		all, err := columns(2, "tenant", "text", "id", "integer")(ctx)
		all[0].Tenant = true
		return all, err
	}
	return open(t, pgtable.Config{URL: db.url, Table: "public.t", Columns: query})
}

func TestTryWrite_RefusesColumnThatConfusesTenants(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t)
	db.exec("CREATE EXTENSION citext; " +
		"CREATE COLLATION folds (provider = icu, locale = 'und-u-ks-level2', deterministic = false)")

	for _, definition := range []string{"citext", "text COLLATE folds", "char(20)"} {
		db.exec("DROP TABLE IF EXISTS t; CREATE TABLE t (tenant " + definition + ", id int, PRIMARY KEY (tenant, id))")
		db.applyFix(openForTenants(t, db), "could take two tenants for one")
	}

	db.exec("DROP TABLE t; CREATE TABLE t (tenant varchar(63), id int, PRIMARY KEY (tenant, id))")
	must(t, openForTenants(t, db).Writer.TryWrite(t.Context(), target.Document{}))
}

func TestWrite_PicksUpColumnOfOneTenant(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t)
	db.exec("CREATE TABLE t (tenant text, id int, PRIMARY KEY (tenant, id))")
	p := products{db, openForTenants(t, db)}
	must(t, p.Marker.Create(t.Context(), generation, target.Owner{}))

	docs := []target.Document{
		{ID: `["a",1]`, Version: 1, Body: []byte(`{"tenant":"a","id":"1"}`)},
		{ID: `["b",1]`, Version: 1, Body: []byte(`{"tenant":"b","id":"1","price":"1.50"}`)},
	}
	otherProcess := openForTenants(t, db) // has not read the query's columns
	for _, w := range []target.Writer{otherProcess.Writer, p.Writer} {
		_, err := w.Write(t.Context(), generation, docs)
		if err == nil || !strings.Contains(err.Error(), "only some tenants") {
			t.Fatalf("got %v, want an error about the column of some tenants", err)
		}
	}

	db.exec("ALTER TABLE t ADD price numeric")
	p.write(docs...)
	p.requireResult("SELECT price FROM t WHERE tenant = 'b'", "1.50")
}

func TestCheckFit_OnlyWarnsOfTypesThatSuitMostTenants(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t)
	db.exec(`CREATE SCHEMA a; CREATE TYPE a.kind AS ENUM ('pot');
		CREATE TABLE t (tenant text, id int, kinds a.kind[], PRIMARY KEY (tenant, id))`)
	must(t, openForTenants(t, db).Marker.Create(t.Context(), generation, target.Owner{}))

	query := func(ctx context.Context) ([]source.ResultColumn, error) {
		all, err := columns(2, "tenant", "text", "id", "bigint", "kinds", "text[]")(ctx)
		all[1].UsualType = "integer"
		all[2].Tenants = []string{"a"}
		return all, err
	}
	checker, _ := open(t, pgtable.Config{URL: db.url, Table: "public.t", Columns: query}).Writer.(target.FitChecker)

	fit, err := checker.CheckFit(t.Context())
	if err != nil || fit.Mismatch != nil || fit.Hazard == nil {
		t.Fatalf("got %+v and %v, want only a hazard", fit, err)
	}

	_, sql, _ := strings.Cut(fit.Hazard.Fix, "\n")
	db.exec(sql + "DROP SCHEMA a CASCADE; INSERT INTO t VALUES ('b', 5000000000, '{cup}')")
	if fit, err := checker.CheckFit(t.Context()); err != nil || fit != (target.Fit{}) {
		t.Errorf("after the fix: got %+v and %v, want no problem", fit, err)
	}
}
