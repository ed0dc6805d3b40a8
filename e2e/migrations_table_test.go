package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// rowsPerPart rows have the same value in the column part. A table begins with four parts.
	rowsPerPart = 4

	// writtenColumns are those that the application inserts, and readColumns those that its
	// consumer copies. Every migration leaves columns of these names. Other columns are spare.
	writtenColumns = "id, part, code, a, b, n, price, seen, opt, state"
	readColumns    = writtenColumns + ", g"
)

// idType is a type of the column id.
type idType struct {
	postgres, mysql string

	literal func(code int) string
	// postgresText and mysqlText are SQL for the id as a message has it, if they are not just id.
	postgresText, mysqlText string
	quoted                  bool // in JSON
}

var (
	intID     = &idType{postgres: "int", mysql: "int", literal: strconv.Itoa}
	bigintID  = &idType{postgres: "bigint", mysql: "bigint", literal: strconv.Itoa}
	textID    = &idType{postgres: "varchar(20)", mysql: "varchar(20)", literal: formatted("'k%d'"), quoted: true}
	longID    = &idType{postgres: "varchar(40)", mysql: "varchar(40)", literal: formatted("'k%d'"), quoted: true}
	decimalID = &idType{postgres: "decimal(12,1)", mysql: "decimal(12,1)", literal: formatted("%d.5"), quoted: true}
	centsID   = &idType{postgres: "decimal(13,2)", mysql: "decimal(13,2)", literal: formatted("%d.5"), quoted: true}
	uuidID    = &idType{
		postgres: "uuid",
		mysql:    "char(36)",
		literal:  formatted("'00000000-0000-4000-8000-%012d'"),
		quoted:   true,
	}

	localTimeID = &idType{
		postgres: "timestamp", mysql: "datetime", literal: timeLiteral, quoted: true,
		postgresText: "replace(id::text, ' ', 'T')", mysqlText: "replace(id, ' ', 'T')",
	}
	utcTimeID = &idType{
		postgres: "timestamptz", mysql: "timestamp", literal: timeLiteral, quoted: true,
		postgresText: "replace(id::timestamp::text, ' ', 'T'), 'Z'", mysqlText: "replace(id, ' ', 'T'), 'Z'",
	}
)

func formatted(format string) func(int) string {
	return func(code int) string { return fmt.Sprintf(format, code) }
}

func timeLiteral(code int) string {
	return time.Date(2026, 1, 1, 0, 0, code, 0, time.UTC).Format("'2006-01-02 15:04:05'")
}

// ruleOptions are the keys of a table's rule, beside match, topic and delay.
type ruleOptions struct {
	yaml string

	codeKey string // SQL for the message key, if it is made of code instead of the primary key
	namesID bool
	notices string
}

var drawnRules = []ruleOptions{
	{},
	{},
	{},
	{yaml: "payload: [id, part, code]", namesID: true},
	{yaml: "key: [code], payload: [code]", codeKey: "code"},
	{yaml: `key_format: "row#{code}", payload: [code]`, codeKey: "'row#', code"},
	{yaml: "notices: resend", notices: "resend"},
	{yaml: "notices: off", notices: "off"},
}

type modelColumn struct {
	sqlType string
	notNull bool
	rest    string // a default, or an expression
}

// tableModel is what the test knows of a table. Its methods return SQL, and assume that it is run.
type tableModel struct {
	name    string
	flavour string
	random  *rand.Rand
	rule    ruleOptions

	formerName string // "" unless the table was renamed for good

	id         *idType
	key        []string
	constraint string // the name of the primary key
	columns    map[string]*modelColumn
	spares     []string
	labels     []string // of the enum state

	partitioned bool
	parts       []int // the values of part, oldest first; each has a partition if there are any

	codes  []int // of the rows that were inserted, some of which are gone
	serial int
}

func drawTable(name, flavour string, rules []ruleOptions, random *rand.Rand) *tableModel {
	m := &tableModel{
		name: name, flavour: flavour, random: random,
		rule:   drawOne(random, rules...),
		id:     drawOne(random, intID, intID, bigintID, textID, decimalID, uuidID, localTimeID),
		key:    []string{"id"},
		spares: []string{"spare"},
		labels: []string{"new", "open", "done"},
		parts:  []int{1, 2, 3, 4},
		serial: 100,
	}

	m.partitioned = m.rule.codeKey == "" && random.IntN(4) == 0
	if m.partitioned || random.IntN(4) == 0 {
		m.key = []string{"id", "part"}
	}

	m.columns = map[string]*modelColumn{
		"part":  {sqlType: "int", notNull: true},
		"code":  {sqlType: "int", notNull: true},
		"a":     {sqlType: "varchar(30)"},
		"b":     {sqlType: "varchar(30)"},
		"n":     {sqlType: "int"},
		"price": {sqlType: "decimal(10,2)"},
		"seen":  {sqlType: m.either("timestamp", "datetime")},
		"opt":   {sqlType: "int"},
		"state": {sqlType: name + "_state"},
		"g":     {sqlType: "int", rest: "GENERATED ALWAYS AS (code % 7) STORED"},
	}
	m.setID(m.id)
	return m
}

func drawOne[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (m *tableModel) onPostgres() bool { return m.flavour == "postgres" }

func (m *tableModel) either(postgres, mysql string) string {
	if m.onPostgres() {
		return postgres
	}
	return mysql
}

// next returns a number that the table has not used.
func (m *tableModel) next() int {
	m.serial++
	return m.serial
}

// fresh returns a name that the database has not used.
func (m *tableModel) fresh(what string) string { return fmt.Sprintf("%s_%s%d", m.name, what, m.next()) }

func (m *tableModel) alter(format string, args ...any) string {
	return "ALTER TABLE " + m.name + " " + fmt.Sprintf(format, args...)
}

func (m *tableModel) setID(id *idType) {
	m.id = id
	m.columns["id"] = &modelColumn{sqlType: m.either(id.postgres, id.mysql), notNull: true}
}

func (m *tableModel) quotedLabels() string { return "('" + strings.Join(m.labels, "', '") + "')" }

// define returns a column's name and definition.
func (m *tableModel) define(name string) string {
	c := m.columns[name]

	words := []string{name, c.sqlType}
	if name == "state" && !m.onPostgres() {
		words[1] = "enum" + m.quotedLabels()
	}
	if c.notNull {
		words = append(words, "NOT NULL")
	}

	return strings.TrimSpace(strings.Join(append(words, c.rest), " "))
}

// restate gives a column of MySQL its whole definition again, in one of the ways of frameworks.
func (m *tableModel) restate(name string) string {
	return m.alter("%s %s", drawOne(m.random, "MODIFY", "MODIFY COLUMN", "CHANGE "+name), m.define(name))
}

func (m *tableModel) retype(name, sqlType string) string {
	m.columns[name].sqlType = sqlType
	if m.onPostgres() {
		return m.alter("ALTER %s TYPE %s", name, sqlType)
	}
	return m.restate(name)
}

// setUp creates the table and fills it.
func (m *tableModel) setUp() []string {
	var statements []string
	if m.onPostgres() {
		statements = []string{fmt.Sprintf("CREATE TYPE %s_state AS ENUM %s", m.name, m.quotedLabels())}
	}
	return append(statements, m.create(m.name), m.fill(m.name, m.parts...))
}

// create creates an empty table like this one, which is meant to take its place.
func (m *tableModel) create(name string) string {
	var body []string
	for column := range strings.SplitSeq(readColumns, ", ") {
		body = append(body, m.define(column))
	}
	for _, spare := range m.spares {
		body = append(body, spare+" int")
	}

	m.constraint = m.fresh("pk")
	body = append(body, fmt.Sprintf("CONSTRAINT %s PRIMARY KEY (%s)", m.constraint, strings.Join(m.key, ", ")))

	unique := m.fresh("code")
	if m.rule.codeKey != "" {
		body = append(body, "CONSTRAINT "+unique+" UNIQUE (code)")
	}

	sql := fmt.Sprintf("CREATE TABLE %s (%s)", name, strings.Join(body, ", "))
	switch {
	case m.partitioned && m.onPostgres():
		statements := []string{sql + " PARTITION BY LIST (part)"}
		for _, part := range m.parts {
			statements = append(statements, m.createPartition(name, part))
		}
		sql = strings.Join(statements, "; ")
	case m.partitioned:
		sql += " " + m.partitioning()
	case m.rule.codeKey != "" && m.onPostgres():
		sql += fmt.Sprintf("; ALTER TABLE %s REPLICA IDENTITY USING INDEX %s", name, unique)
	}
	return sql
}

// partitioning returns MySQL's clause for the table's partitions.
func (m *tableModel) partitioning() string {
	var list []string
	for _, part := range m.parts {
		list = append(list, fmt.Sprintf("PARTITION %s VALUES IN (%d)", m.partition(part), part))
	}
	return "PARTITION BY LIST (part) (" + strings.Join(list, ", ") + ")"
}

func (m *tableModel) partition(part int) string { return fmt.Sprintf("%s_p%d", m.name, part) }

func (m *tableModel) createPartition(table string, part int) string {
	if m.onPostgres() {
		return fmt.Sprintf("CREATE TABLE %s PARTITION OF %s FOR VALUES IN (%d)", m.partition(part), table, part)
	}
	return fmt.Sprintf("ALTER TABLE %s ADD PARTITION (PARTITION %s VALUES IN (%d))", table, m.partition(part), part)
}

// newParts replaces all parts, so that a second table can have partitions beside this one's.
func (m *tableModel) newParts() {
	for i := range m.parts {
		m.parts[i] = m.next()
	}
}

// fill inserts rowsPerPart new rows for each part.
func (m *tableModel) fill(table string, parts ...int) string {
	return m.insert(table, slices.Repeat(parts, rowsPerPart)...)
}

// insert inserts a new row for each part.
func (m *tableModel) insert(table string, parts ...int) string {
	var rows []string
	for _, part := range parts {
		code := m.next()
		m.codes = append(m.codes, code)

		rows = append(rows, fmt.Sprintf("(%s, %d, %d, 'a%[3]d ', 'é%[3]d', %[3]d, %[3]d.25, %s, 1, '%s')",
			m.id.literal(code), part, code, timeLiteral(code), m.labels[code%3]))
	}
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES %s", table, writtenColumns, strings.Join(rows, ", "))
}

// write returns a statement of the application, which changes at most one row.
func (m *tableModel) write(table string) string {
	recent := m.codes[max(0, len(m.codes)-4*rowsPerPart):]
	where := fmt.Sprintf(" WHERE code = %d", drawOne(m.random, recent...))

	switch m.random.IntN(6) {
	case 0, 1:
		return m.insert(table, drawOne(m.random, m.parts...))
	case 2:
		return "DELETE FROM " + table + where
	case 3:
		return "UPDATE " + table + " SET id = " + m.id.literal(m.next()) + where
	default:
		return fmt.Sprintf("UPDATE %s SET a = 'a%d ', n = n + 1%s", table, m.next(), where)
	}
}

// query returns the consumer's query: the message key of each row, and the row as text.
func (m *tableModel) query() string {
	values := strings.Replace(readColumns, "price", "CAST(price AS decimal(12,3))", 1) // 1.5 equals 1.50
	return fmt.Sprintf("SELECT concat(%s), concat_ws('|', %s) FROM %s", m.messageKey(), values, m.name)
}

// messageKey returns the arguments of concat that make a row's message key.
func (m *tableModel) messageKey() string {
	if m.rule.codeKey != "" {
		return m.rule.codeKey
	}

	id := m.either(m.id.postgresText, m.id.mysqlText)
	if id == "" {
		id = "id"
	}
	if len(m.key) == 1 {
		return id
	}

	if m.id.quoted {
		id = `'"', ` + id + `, '"'`
	}
	return "'[', " + strings.Join(append([]string{id}, m.key[1:]...), ", ',', ") + ", ']'"
}
