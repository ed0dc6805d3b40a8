package cascadetest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Migration returns random DDL with a few writes in between, after which Statement fits again. No
// other transaction may use the graph's tables meanwhile.
func (g *Graph) Migration(random *rand.Rand, database string) []string {
	t := pick(random, g.tables)
	alter := "ALTER TABLE " + t.name + " "
	deleteParent := func() string {
		parent := t
		if len(t.parents) > 0 {
			parent = pick(random, t.parents).parent
		}
		return "DELETE FROM " + parent.name + anyRow(random)
	}

	switch n := random.IntN(9); {
	case n == 0 && len(t.added) > 0:
		dropped := t.added[0]
		t.added = t.added[1:]
		return []string{deleteParent(), alter + "DROP " + dropped}

	case n == 1:
		return []string{deleteParent(), alter + pick(random, []string{"FORCE", "COMMENT 'altered'", "ADD INDEX (n)"}), deleteParent()}

	case n == 2:
		aside := g.newName(t)
		return []string{deleteParent(), "RENAME TABLE " + t.name + " TO " + aside, "DELETE FROM " + aside + anyRow(random), "RENAME TABLE " + aside + " TO " + t.name}

	case n == 3 && len(t.others) > 0:
		name := pick(random, t.others).name
		return []string{deleteParent(), alter + "RENAME COLUMN " + name + " TO renamed", deleteParent(), alter + "RENAME COLUMN renamed TO " + name}

	case n <= 5 && len(t.parents) > 0:
		return g.replaceForeignKey(random, t, deleteParent())

	case n <= 7 && !t.isParent:
		return g.swap(t, database, deleteParent())
	}

	t.added = append(t.added, g.newName(t))
	return []string{alter + "ADD " + t.added[len(t.added)-1] + " int" + pick(random, []string{"", " FIRST"}), deleteParent()}
}

func anyRow(random *rand.Rand) string {
	return fmt.Sprintf(" ORDER BY RAND(%d) LIMIT 1", random.Uint32())
}

// replaceForeignKey gives a foreign key another action for a while, during which a parent is
// deleted.
func (g *Graph) replaceForeignKey(random *rand.Rand, t *graphTable, deleteParent string) (statements []string) {
	k := pick(random, t.parents)
	lasting := k.actions

	for _, actions := range []string{pick(random, []string{"", "ON DELETE CASCADE"}), lasting} {
		statements = append(statements, deleteParent, "ALTER TABLE "+t.name+" DROP FOREIGN KEY "+k.name)
		k.name, k.actions = g.newName(t), actions
		statements = append(statements, "SET foreign_key_checks = 0", "ALTER TABLE "+t.name+" ADD "+k.definition(), "SET foreign_key_checks = 1")
	}
	return statements
}

// swap replaces a table with a copy, as pt-online-schema-change does. A parent is deleted after the
// last row was copied.
func (g *Graph) swap(t *graphTable, database, deleteParent string) []string {
	for _, k := range t.parents {
		k.name = g.newName(t)
	}

	copied, old := "_"+t.name+"_new", "_"+t.name+"_old"
	columns := append(namesOf(t.columns()), "n")
	list := strings.Join(columns, ", ")

	trigger := func(event, body string) string {
		name := fmt.Sprintf("`pt_osc_%s_%s_%s`", database[max(0, len(database)-30):], t.name, strings.ToLower(event[:3]))
		return fmt.Sprintf("CREATE TRIGGER %s AFTER %s ON %s FOR EACH ROW %s", name, event, t.name, body)
	}
	values := slicesx.Map(columns, func(name string) string { return "NEW." + name })
	replace := fmt.Sprintf("REPLACE INTO %s (%s) VALUES (%s)", copied, list, strings.Join(values, ", "))
	matches := slicesx.Map(namesOf(t.key), func(name string) string { return name + " <=> OLD." + name })

	// The copy has the added columns in any case, though perhaps in other places.
	added := slicesx.Map(t.added, func(name string) string { return "ALTER TABLE " + copied + " ADD " + name + " int" })

	return slices.Concat([]string{t.createSQL(copied)}, added, []string{
		trigger("DELETE", "DELETE IGNORE FROM "+copied+" WHERE "+strings.Join(matches, " AND ")),
		trigger("UPDATE", replace),
		trigger("INSERT", replace),
		"SET foreign_key_checks = 0", // the workload leaves orphans
		fmt.Sprintf("INSERT IGNORE INTO %s (%s) SELECT %[2]s FROM %s", copied, list, t.name),
		"SET foreign_key_checks = 1",
		deleteParent,
		fmt.Sprintf("RENAME TABLE %s TO %s, %s TO %[1]s", t.name, old, copied),
		"DROP TABLE " + old,
	})
}
