package mysql_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// drawnColumn is a column of a drawnTable.
type drawnColumn struct {
	name, sqlType string
	expression    string // of a generated column, with %s for the column that it reads
	reads         string
}

func (c *drawnColumn) is(kind string) bool { return strings.HasPrefix(c.sqlType, kind) }

func (c *drawnColumn) define() string {
	if c.expression != "" {
		return c.name + " " + c.sqlType + " AS (" + fmt.Sprintf(c.expression, c.reads) + ") STORED"
	}
	return c.name + " " + c.sqlType
}

// drawnTable draws DDL for a table. It does not predict what a statement does: the server shows
// that, and may reject it. Most columns are integers, so that a wrong order still fits the rows.
type drawnTable struct {
	random *rand.Rand

	name     string
	harmless bool // it gets only DDL that must resend nothing
	columns  []drawnColumn
	serial   int

	hasColumnGrants bool
}

// payloadColumns are the names that no statement takes away.
var payloadColumns = []string{"id", "code", "n", "name", "state", "price", "hash"}

func newDrawnTable(random *rand.Rand, name string) *drawnTable {
	d := &drawnTable{random: random, name: name, serial: 100, columns: []drawnColumn{
		{name: "id", sqlType: "int NOT NULL"},
		{name: "code", sqlType: "int NOT NULL"},
		{name: "n", sqlType: "int"},
		{name: "spare", sqlType: "int"},
		{name: "secret", sqlType: "int"},
		{name: "name", sqlType: "varchar(20)"},
		{name: "state", sqlType: "enum('a', 'b')"},
		{name: "price", sqlType: "decimal(9, 2)"},
	}}

	d.columns = append(d.columns, draw(random,
		drawnColumn{name: "hash", sqlType: "varchar(99)", expression: "hex(%s)", reads: "name"},
		drawnColumn{name: "hash", sqlType: "varchar(99)", expression: "concat(%s, '')", reads: "price"},
		drawnColumn{name: "hash", sqlType: "int", expression: "%s + 0", reads: "state"}))

	random.Shuffle(len(d.columns)-1, func(i, j int) { d.columns[i], d.columns[j] = d.columns[j], d.columns[i] })
	return d
}

func draw[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (d *drawnTable) next() int {
	d.serial++
	return d.serial
}

func (d *drawnTable) create() string {
	key := draw(d.random, "PRIMARY KEY (id)", "PRIMARY KEY (id), UNIQUE second (code)", "UNIQUE main (id), UNIQUE second (code)")
	columns := slicesx.Map(d.columns, func(c drawnColumn) string { return c.define() })

	return fmt.Sprintf("CREATE TABLE %s (%s, %s) CHARSET %s", d.name, strings.Join(columns, ", "), key, draw(d.random, "latin1", "utf8mb4"))
}

// pick returns a column that passes a test, or nil.
func (d *drawnTable) pick(test func(*drawnColumn) bool) *drawnColumn {
	for _, i := range d.random.Perm(len(d.columns)) {
		if test(&d.columns[i]) {
			return &d.columns[i]
		}
	}
	return nil
}

func isPlain(c *drawnColumn) bool { return c.expression == "" }

// isSpare reports whether nothing depends on a column's name.
func isSpare(c *drawnColumn) bool { return !slices.Contains(payloadColumns, c.name) }

// ddlClause is a clause of ALTER TABLE. Its place is drawn once all names are known.
type ddlClause struct {
	sql    string
	places string // the column that FIRST or AFTER may move, or ""
}

// alter returns an ALTER TABLE of up to three clauses, which may refer to each other.
func (d *drawnTable) alter(kinds []func() []ddlClause) string {
	var clauses []ddlClause
	for wanted := 1 + d.random.IntN(3); len(clauses) < wanted; {
		clauses = append(clauses, draw(d.random, kinds...)()...)
	}
	d.random.Shuffle(len(clauses), func(i, j int) { clauses[i], clauses[j] = clauses[j], clauses[i] })

	placed := slicesx.Without(slicesx.Map(clauses, func(c ddlClause) string { return c.places }), "")
	texts := slicesx.Map(clauses, func(c ddlClause) string {
		if c.places == "" {
			return c.sql
		}

		other := draw(d.random, draw(d.random, placed...), draw(d.random, d.columns...).name)
		if other == c.places {
			return c.sql
		}
		return c.sql + draw(d.random, "", " FIRST", " COLUMN_FORMAT DEFAULT FIRST", " AFTER "+other, " AFTER "+other, " AFTER "+other)
	})

	// MySQL 9.7.4 can corrupt a table whose clustered index is dropped and added again without a
	// rebuild. A later SELECT then crashes the server, with an assertion in buf0buf.cc.
	if slices.Contains(texts, "DROP INDEX main") && slices.Contains(texts, "ADD UNIQUE main (id)") {
		texts = append(texts, "FORCE")
	}

	return "ALTER TABLE " + d.name + " " + strings.Join(texts, ", ")
}

// harmlessKinds change no id, and no value that a consumer has.
func (d *drawnTable) harmlessKinds() []func() []ddlClause {
	return []func() []ddlClause{d.add, d.add, d.dropSpare, d.renameSpare, d.renameSpare, d.move, d.widen}
}

func (d *drawnTable) allKinds() []func() []ddlClause {
	return append(d.harmlessKinds(), d.swapNames, d.replace, d.retype, d.retype, d.changeKey, d.changeCharset)
}

// unloggedKinds leave a trace in the catalog. A column of a familiar name and type would not.
func (d *drawnTable) unloggedKinds() []func() []ddlClause {
	return []func() []ddlClause{d.add, d.dropSpare, d.renameSpare, d.move, d.move, d.retype, d.changeKey}
}

func (d *drawnTable) add() []ddlClause {
	c := drawnColumn{name: fmt.Sprint("c", d.next())}
	c.sqlType = draw(d.random, "int", "int", "int DEFAULT 7", "int8", "varchar(9)", "real", "bit", "enum('a ', 0x62)")

	d.columns = append(d.columns, c)
	return []ddlClause{{"ADD " + c.define(), c.name}}
}

func (d *drawnTable) dropSpare() []ddlClause {
	c := d.pick(isSpare)
	if c == nil {
		return nil
	}

	name := c.name
	d.columns = slices.DeleteFunc(d.columns, func(other drawnColumn) bool { return other.name == name })
	return []ddlClause{{sql: "DROP " + name}}
}

func (d *drawnTable) renameSpare() []ddlClause {
	c := d.pick(isSpare)
	if c == nil {
		return nil
	}
	return []ddlClause{d.rename(c, fmt.Sprint("c", d.next()))}
}

func (d *drawnTable) rename(c *drawnColumn, name string) ddlClause {
	old := c.name
	c.name = name

	if d.random.IntN(3) == 0 {
		return ddlClause{sql: "RENAME COLUMN " + old + " TO " + name}
	}
	return ddlClause{"CHANGE " + old + " " + c.define(), name}
}

func (d *drawnTable) move() []ddlClause { return restate(d.pick(isPlain)) }

func restate(c *drawnColumn) []ddlClause { return []ddlClause{{"MODIFY " + c.define(), c.name}} }

func (d *drawnTable) widen() []ddlClause {
	c := d.pick(isPlain)

	switch {
	case c.is("int ") || c.sqlType == "int":
		c.sqlType = "big" + c.sqlType
	case c.is("varchar"):
		_, rest, _ := strings.Cut(c.sqlType, ")")
		c.sqlType = fmt.Sprintf("varchar(%d)%s", d.next(), rest)
	case c.name == "state":
		c.sqlType = fmt.Sprintf("%s, 'l%d')", strings.TrimSuffix(c.sqlType, ")"), d.next())
	}
	return restate(c)
}

func isInteger(c *drawnColumn) bool { return isPlain(c) && (c.is("int") || c.is("bigint")) }

func (d *drawnTable) swapNames() []ddlClause {
	// The columns that can be the key keep their unique values.
	isKey := func(c *drawnColumn) bool { return c.name == "id" || c.name == "code" }
	a, b := d.pick(isInteger), d.pick(isInteger)
	if a == b || isKey(a) != isKey(b) {
		return nil
	}

	name := a.name
	return []ddlClause{d.rename(a, b.name), d.rename(b, name)}
}

func (d *drawnTable) replace() []ddlClause {
	c := d.pick(func(c *drawnColumn) bool { return c.name == "n" })
	c.sqlType = fmt.Sprint("int DEFAULT ", d.next())

	return []ddlClause{{sql: "DROP n"}, {"ADD " + c.define(), "n"}}
}

// retype may change the column's values, or only those of the generated column that reads it.
func (d *drawnTable) retype() []ddlClause {
	types := map[string][]string{
		"n":     {"int", "int unsigned", "bigint"},
		"name":  {"varchar(20)", "varchar(20) CHARSET latin1", "varchar(20) CHARSET utf8mb4", "varchar(20) COLLATE utf8mb4_bin"},
		"state": {"enum('b', 'a')", "enum('a', 'b')", "enum('c ', 'a ', 'b')", "enum(0x62, 'c', 0x61)", "enum('A', 'b')"},
		"price": {"decimal(9, 2)", "decimal(10, 3)", "decimal(9, 1)"},
	}

	c := d.pick(func(c *drawnColumn) bool { return types[c.name] != nil })
	c.sqlType = draw(d.random, types[c.name]...)
	return restate(c)
}

func (d *drawnTable) changeKey() []ddlClause {
	return []ddlClause{{sql: draw(d.random,
		"DROP PRIMARY KEY, ADD PRIMARY KEY (code)",
		"DROP PRIMARY KEY, ADD PRIMARY KEY (id)",
		"DROP PRIMARY KEY",
		"DROP INDEX main",
		"ADD PRIMARY KEY (code)",
		"ADD UNIQUE main (id)")}}
}

func (d *drawnTable) changeCharset() []ddlClause {
	return []ddlClause{{sql: draw(d.random, "CONVERT TO CHARACTER SET ", "DEFAULT CHARSET ") + draw(d.random, "latin1", "utf8mb4")}}
}

// values returns a new value for each column that a statement can set. No two integers are equal.
func (d *drawnTable) values() (assignments []string) {
	for _, c := range d.columns {
		value := fmt.Sprint(d.next())

		switch {
		case !isPlain(&c), c.is("bit"):
			continue
		case c.is("varchar"):
			value = "'é" + value + "'"
		case c.is("enum"):
			value = draw(d.random, "1", "2")
		case c.is("decimal"):
			value += ".25"
		}
		assignments = append(assignments, c.name+" = "+value)
	}

	return assignments
}
