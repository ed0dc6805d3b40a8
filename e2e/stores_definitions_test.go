package e2e_test

import (
	"fmt"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// definitionsQuery uses a view, a function and enum labels: see createDefinitions.
func definitionsQuery() ddlQuery {
	return ddlQuery{
		name: "defined",
		sql: "SELECT i.id, i.tick, k.c, r.factor, shared.gross(i.id) + 0 AS gross, i.mood " +
			"FROM $.items i JOIN $.kinds k ON k.kind = i.kind JOIN shared.rate r ON r.id = 1",
		fields: []string{"c", "factor", "gross", "mood"},
	}
}

func (f *ddlFixture) createDefinitions() {
	f.defineView("rate", 1)
	f.defineFunction(1)

	for _, schema := range []string{plainSchema, tenantSchema, "t_unaltered"} {
		f.db.exec(schema, f.db.either(
			"CREATE TYPE $.mood AS ENUM ('calm'); ALTER TABLE $.items ADD mood $.mood DEFAULT 'calm'",
			"ALTER TABLE $.items ADD mood enum('calm') DEFAULT 'calm'"))
	}
}

func (f *ddlFixture) defineView(name string, factor int) {
	f.db.exec("", fmt.Sprintf("CREATE OR REPLACE VIEW shared.%s AS SELECT id, %d AS factor FROM shared.currencies",
		name, factor))
	f.db.exec("", "GRANT SELECT"+f.db.either("", ", SHOW VIEW")+" ON shared."+name+" TO "+f.db.role)
}

func (f *ddlFixture) defineFunction(factor int) {
	f.db.exec("", fmt.Sprintf(f.db.either(
		"CREATE OR REPLACE FUNCTION shared.gross(n int) RETURNS int IMMUTABLE LANGUAGE sql RETURN n * %d -- %s",
		"DROP FUNCTION IF EXISTS shared.gross; "+
			"CREATE DEFINER = %[2]s FUNCTION shared.gross(n int) RETURNS int DETERMINISTIC RETURN n * %[1]d; "+
			"GRANT EXECUTE ON shared.* TO %[2]s"), factor, f.db.role))
}

func (f *ddlFixture) swapViews() {
	f.db.exec("shared", f.db.either(
		"ALTER VIEW $.rate RENAME TO aside; ALTER VIEW $.other RENAME TO rate; ALTER VIEW $.aside RENAME TO other",
		"RENAME TABLE $.rate TO $.aside, $.other TO $.rate, $.aside TO $.other"))
}

func (f *ddlFixture) renameLabel(from, to string) {
	f.exec(fmt.Sprintf(f.db.either(
		"ALTER TYPE $.mood RENAME VALUE '%s' TO '%s'",
		"ALTER TABLE $.items MODIFY mood enum('%[2]s') DEFAULT '%[2]s', ALGORITHM = COPY"), from, to))
}

func TestStores_RepairDocumentsOfWithdrawnDefinition(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	onEachFlavour(t, func(t *testing.T, flavour string) {
		f := newDDLFixture(t, flavour, definitionsQuery())
		f.createDefinitions()
		f.defineView("other", 3)
		s := f.startNode()

		for i, step := range []struct {
			name         string
			change, undo func()
		}{
			{"a replaced view", func() { f.defineView("rate", 2) }, func() { f.defineView("rate", 1) }},
			{"swapped views", f.swapViews, f.swapViews},
			{"a replaced function", func() { f.defineFunction(2) }, func() { f.defineFunction(1) }},
			{"a renamed label", func() { f.renameLabel("calm", "CALM") }, func() { f.renameLabel("CALM", "calm") }},
		} {
			t.Log(step.name)
			step.change()
			f.reload(1, i+1)
			step.undo()

			f.catchUp(s)
			f.requireEqual()
		}

		f.plantCanaries()
		f.defineView("other", 4)
		f.db.exec("", "GRANT SELECT ON shared.rate TO "+f.db.role)

		f.catchUp(s)
		f.requireCanaries("a grant, and DDL on an unused view")
	})
}
