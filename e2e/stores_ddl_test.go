package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

func onEachFlavour(t *testing.T, test func(t *testing.T, flavour string)) {
	for _, flavour := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) { test(t, flavour) })
	}
}

func TestStores_RunNoPassForUnreadNewColumns(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	onEachFlavour(t, func(t *testing.T, flavour string) {
		f := newDDLFixture(t, flavour, namedColumnsQuery())
		s := f.startNode()

		f.plantCanaries()
		f.requirePassOnlyForReadColumns(s)
	})
}

// requirePassOnlyForReadColumns needs canaries, and also shows that a pass removes them.
func (f *ddlFixture) requirePassOnlyForReadColumns(at *sandbox) {
	for i, sql := range []string{
		"ALTER TABLE $.items ADD note varchar(20)",
		"ALTER TABLE $.kinds ADD note varchar(20) NOT NULL DEFAULT 'none', ADD weight int",
	} {
		f.exec(sql)
		f.exec("UPDATE $.kinds SET label = label + 1 WHERE kind = 2")
		f.reload(1, i+1)

		f.catchUp(at)
		f.requireCanaries(sql)
	}

	f.exec("ALTER TABLE $.kinds DROP c, ADD c varchar(20) DEFAULT 'new'")
	f.catchUp(at)
	f.requireEqual()
}

func TestUpgrade_StartsNoPassAndNoReindex(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	onEachFlavour(t, func(t *testing.T, flavour string) {
		f := newDDLFixture(t, flavour, namedColumnsQuery(), definitionsQuery())
		f.createDefinitions()
		f.exec("ALTER TABLE $.items DROP b") // Postgres keeps it in the catalog

		c := newTestCluster(t, raceBuild, kafkaSection(devtest.Kafka(t).Brokers(), 1), "")
		c.text += f.storesSection()

		old := release(t, lastRelease)
		current := c.sandboxes["a"].binary
		for id, s := range c.sandboxes {
			s.binary = old
			c.rewrite(t, id, f.pipeline())
		}
		c.start(t, nodeIDs...)
		c.awaitHealthy(t)

		startStores := func() process {
			return launch(t, "kafkasync stores", c.sandboxes["a"].newCmd(context.WithoutCancel(t.Context()), "stores"))
		}
		stores := startStores()
		c.anyNode().awaitFollowing(t)
		f.catchUp(c.anyNode())
		f.plantCanaries()

		stores.kill(t)
		for _, id := range nodeIDs {
			c.terminate(t, id)
			c.sandboxes[id].binary = current
		}
		c.start(t, nodeIDs...)
		c.awaitHealthy(t)
		startStores()

		f.catchUp(c.anyNode())
		f.requireCanaries("the upgrade")
		f.requirePassOnlyForReadColumns(c.anyNode())
	})
}

// ddlQueries returns a query for each way in which a column can reach a document.
func ddlQueries(flavour string) []ddlQuery {
	queries := []ddlQuery{
		namedColumnsQuery(),
		{
			name: "star",
			sql:  "SELECT * FROM $.items",
			star: "items",
		},
		{
			name: "joinedstar",
			sql:  "SELECT i.id, i.tick, k.* FROM $.items i JOIN $.kinds k ON k.kind = i.kind",
			star: "kinds",
		},
		{
			name:   "natural",
			sql:    "SELECT id, tick, label FROM $.items NATURAL LEFT JOIN $.kinds",
			fields: []string{"label"},
		},
		{
			name:   "captured", // b is the item's, unless kinds has such a column
			sql:    "SELECT i.id, i.tick, (SELECT b FROM $.kinds k WHERE k.kind = i.kind) AS v FROM $.items i",
			fields: []string{"v"},
		},
	}
	if flavour != "postgres" {
		return queries
	}

	return append(queries, ddlQuery{
		name:   "wholerow",
		sql:    "SELECT i.id, i.tick, to_json(k.*)::text AS v FROM $.items i JOIN $.kinds k ON k.kind = i.kind",
		fields: []string{"v"},
	})
}

// The stores are compared after each migration, so that no later pass can hide a skipped one.
func TestStores_MatchQueryUnderRandomDDL(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	onEachFlavour(t, func(t *testing.T, flavour string) {
		m := &migrator{
			ddlFixture: newDDLFixture(t, flavour, ddlQueries(flavour)...),
			r:          rand.New(rand.NewPCG(tier.Seed(t), 11)),
			generated:  map[string]bool{},
		}
		s := m.startNode()

		for _, migrate := range m.plan(envInt(t, "E2E_DDL_ROUNDS", 1)) {
			m.underWrites(migrate)
			m.catchUp(s)
			m.requireEqual()
		}
	})
}

// migrator alters the columns whose names have one letter.
type migrator struct {
	*ddlFixture

	r         *rand.Rand
	generated map[string]bool // by table and column
	serial    int
}

// plan returns each kind of migration for each table and round, in random order.
func (m *migrator) plan(rounds int) []func() {
	kinds := []func(table string){
		func(table string) { m.add(table, m.freeName(table)) },
		func(table string) { m.add(table, m.freeName(table)) },
		func(table string) { m.drop(table, m.anyColumn(table)) },
		func(table string) { m.addBriefly(table, m.freeName(table)) },
		m.addAndDrop,
		m.addGenerated,
		m.addAgain,
		m.renameAny,
		m.swap,
		m.retype,
		m.setDefault,
	}

	var all []func()
	for _, table := range slices.Repeat([]string{"items", "kinds"}, rounds) {
		for _, migrate := range kinds {
			all = append(all, func() {
				migrate(table)
				m.restoreNamedColumns()
			})
		}
	}
	m.r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })

	// Two cases are not left to chance, because they keep the definitions of all columns that are
	// named.
	return slices.Insert(all, 0,
		func() { m.addBriefly("kinds", "b") },
		func() { m.exchange("items", "a", "b") })
}

// underWrites keeps changing the first two documents during a migration. The others stay stale if a
// pass is skipped.
func (m *migrator) underWrites(migrate func()) {
	const sql = "UPDATE $.items SET tick = tick + 1 WHERE id = 1; UPDATE $.kinds SET label = label + 1 WHERE kind = 2"

	var writer sync.WaitGroup
	defer writer.Wait()
	ctx, stop := context.WithCancel(m.t.Context())
	defer stop()

	writer.Go(func() {
		for ctx.Err() == nil && !m.t.Failed() {
			noError(m.t, m.db.try(m.db.in(plainSchema, sql)))
			noError(m.t, m.db.try(m.db.in(tenantSchema, sql)))
		}
	})
	migrate()
}

func (m *migrator) pick(choices ...string) string { return choices[m.r.IntN(len(choices))] }

func (m *migrator) next() int {
	m.serial++
	return m.serial
}

// newValue ends with a space, which a change of the type can remove.
func (m *migrator) newValue() string { return fmt.Sprintf("'v%d '", m.next()) }

// anyColumn prefers the first letters, which the queries name.
func (m *migrator) anyColumn(table string) string {
	names := slicesx.Filter(m.columns[table], func(name string) bool { return len(name) == 1 })
	return min(m.pick(names...), m.pick(names...))
}

// storedColumn returns a column that is not generated.
func (m *migrator) storedColumn(table string) string {
	name := m.anyColumn(table)
	if m.generated[table+name] {
		m.drop(table, name)
		m.add(table, name)
	}
	return name
}

// freeName drops a column if all names are taken.
func (m *migrator) freeName(table string) string {
	free := slicesx.Without([]string{"a", "b", "c", "d", "e", "f", "g"}, m.columns[table]...)
	if len(free) > 0 {
		return m.pick(free...)
	}

	m.drop(table, "g")
	return "g"
}

func (m *migrator) alter(table, clause string) { m.exec("ALTER TABLE $." + table + " " + clause) }

func (m *migrator) define(table, name, attributes string) {
	if m.db.mysql {
		attributes += m.pick("", " FIRST", " AFTER kind")
	}

	m.alter(table, "ADD "+name+" varchar(20) "+attributes)
	m.columns[table] = append(m.columns[table], name)
}

func (m *migrator) add(table, name string) {
	m.define(table, name, m.pick("", "DEFAULT "+m.newValue(), "NOT NULL DEFAULT "+m.newValue()))
	m.generated[table+name] = false

	m.exec(fmt.Sprintf("UPDATE $.%s SET %s = %s WHERE kind = 3", table, name, m.newValue()))
}

func (m *migrator) addGenerated(table string) {
	name := m.pick(m.freeName(table), m.anyColumn(table))
	if slices.Contains(m.columns[table], name) {
		m.drop(table, name)
	}

	storage := "STORED"
	if m.db.mysql {
		storage = m.pick("STORED", "VIRTUAL")
	}

	m.define(table, name, fmt.Sprintf("GENERATED ALWAYS AS (CASE WHEN kind > 2 THEN 'g%d' END) %s", m.next(), storage))
	m.generated[table+name] = true
}

func (m *migrator) drop(table, name string) {
	m.alter(table, "DROP "+name)
	m.columns[table] = slicesx.Without(m.columns[table], name)
}

func (m *migrator) rename(table, from, to string) {
	m.alter(table, "RENAME COLUMN "+from+" TO "+to)
	m.columns[table] = append(slicesx.Without(m.columns[table], from), to)
	m.generated[table+to] = m.generated[table+from]
}

func (m *migrator) renameAny(table string) {
	to := m.freeName(table)
	m.rename(table, m.anyColumn(table), to)
}

// addBriefly has a document loaded while a new column has a name that it then loses.
func (m *migrator) addBriefly(table, name string) {
	m.add(table, name)
	m.reload(4, m.next())
	m.rename(table, name, fmt.Sprint("retired", m.next()))
}

func (m *migrator) addAndDrop(table string) {
	name := m.freeName(table)

	m.add(table, name)
	m.reload(4, m.next())
	m.drop(table, name)
}

func (m *migrator) addAgain(table string) {
	name := m.anyColumn(table)

	m.drop(table, name)
	m.add(table, name)
}

// swap gives a column's name to a new column.
func (m *migrator) swap(table string) {
	fresh := m.freeName(table)
	name := m.anyColumn(table)

	m.add(table, fresh)
	m.exchange(table, name, fresh)
}

func (m *migrator) exchange(table, one, other string) {
	m.rename(table, one, "aside")
	m.rename(table, other, one)
	m.rename(table, "aside", other)
}

func (m *migrator) retype(table string) {
	name := m.storedColumn(table)
	if m.db.mysql {
		m.alter(table, "MODIFY "+name+m.pick(" char(20)", " varchar(30)"))
	} else {
		m.alter(table, "ALTER "+name+m.pick(" TYPE text", " TYPE varchar(20) USING upper("+name+")"))
	}
}

func (m *migrator) setDefault(table string) {
	m.alter(table, "ALTER "+m.storedColumn(table)+" SET DEFAULT "+m.newValue())
}

// restoreNamedColumns adds the columns without which a query fails.
func (m *migrator) restoreNamedColumns() {
	for _, c := range []struct{ table, name string }{{"items", "a"}, {"items", "b"}, {"kinds", "c"}} {
		if !slices.Contains(m.columns[c.table], c.name) {
			m.add(c.table, c.name)
		}
	}
}
