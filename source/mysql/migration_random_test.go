package mysql_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// The server is the judge. It says what each write has changed, and so what the id and the payload
// of its message must be. Three seeds in four have a binlog without column names, as is the
// default. The fourth has column-level privileges, which need those names.
func TestMigration_RandomDDLGivesRightMessages(t *testing.T) {
	tier.Set(t, tier.Migrations)
	t.Parallel()

	first := tier.Seed(t)
	seeds, err := strconv.Atoi(cmp.Or(os.Getenv("DDL_SEEDS"), "4"))
	if err != nil {
		t.Fatalf("DDL_SEEDS: %v", err)
	}

	onPrivateServers(t, nil, func(t *testing.T, server *devstack.MySQL) {
		byDefault := map[string]string{mysql.MySQL: "MINIMAL", mysql.MariaDB: "NO_LOG"}[server.Flavour()]

		for _, metadata := range []string{byDefault, "FULL"} {
			t.Run(metadata, func(t *testing.T) {
				newDatabase(t, server, "SET GLOBAL binlog_row_metadata = "+metadata)

				for seed := first; seed < first+uint64(seeds); seed++ {
					if hasColumnGrants(seed) == (metadata == "FULL") {
						t.Run(fmt.Sprint(seed), func(t *testing.T) { runRandomDDL(t, server, seed) })
					}
				}
			})
		}
	})
}

func hasColumnGrants(seed uint64) bool { return seed%4 == 0 }

func runRandomDDL(t *testing.T, server *devstack.MySQL, seed uint64) {
	t.Parallel()

	f := newDDLFixture(t, server, seed)
	for round := 0; round < 3 && !t.Failed(); round++ {
		f.runRound()
	}
}

// judgedTable is a table, and what has happened to it in the current round.
type judgedTable struct {
	*drawnTable

	statements []string // of all rounds, for a failure's message

	isNew, hasUnloggedDDL bool
	before                []map[string]string // the rows at the start of the round
	want                  []string            // a line for each write
	keyBefore             string
	written               []string // the keys of the rows that were updated or deleted

	mayKeepKey     bool
	underFormerKey map[string][]string // the lines of want that each such line may stand for
}

type ddlFixture struct {
	t      *testing.T
	db     *database
	random *rand.Rand

	hasNames bool // in the binlog
	user     string
	tables   []*judgedTable

	reader *streamReader
	// checkpoint is older than the reader's position, like the one that a crash leaves.
	checkpoint source.Position
}

func newDDLFixture(t *testing.T, server *devstack.MySQL, seed uint64) *ddlFixture {
	f := &ddlFixture{t: t, random: rand.New(rand.NewPCG(seed, 3)), hasNames: hasColumnGrants(seed), user: fmt.Sprint("reader", seed)}

	f.db = newDatabase(t, server, "SET NAMES utf8mb4",
		"CREATE TABLE done (id int PRIMARY KEY)",
		fmt.Sprintf("CREATE USER %s IDENTIFIED BY 'p'; GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO %[1]s", f.user),
		"GRANT SELECT ON done TO "+f.user)

	for i := range 8 {
		f.addTable(i%2 == 0, i%4 < 2, hasColumnGrants(seed) && i%2 == 0)
	}

	f.reader = f.db.startStreamOf(t, f.newSource())
	return f
}

func (f *ddlFixture) addTable(harmless, payload, hidesColumns bool) *judgedTable {
	name := fmt.Sprint(map[bool]string{true: "payload", false: "plain"}[payload], len(f.tables))
	table := &judgedTable{drawnTable: newDrawnTable(f.random, name)}
	table.harmless = harmless
	f.tables = append(f.tables, table)

	var columns string
	if hidesColumns {
		columns = "(" + strings.Join(payloadColumns, ", ") + ")"
	}
	f.mustRun(table, table.create())
	table.hasColumnGrants = columns != ""
	f.mustRun(table, "GRANT SELECT "+columns+" ON "+name+" TO "+f.user)

	for range 4 {
		f.insert(table)
	}
	return table
}

func (f *ddlFixture) newSource() *mysql.Source {
	payload := slicesx.Map(payloadColumns, func(name string) route.Column { return route.Column{Name: name, Source: name} })
	rules := newRouter(f.t, route.Rule{Match: f.db.prefix() + "payload*", Payload: payload}, route.Rule{Match: f.db.prefix() + "*"})

	cfg := f.db.config()
	cfg.URL, cfg.Password = "mysql://"+f.user+"@"+f.db.server.Addr(), "p"
	return f.db.newSourceWithSkips(f.t, cfg, rules)
}

func (f *ddlFixture) mustRun(table *judgedTable, statement string) {
	f.t.Helper()
	f.db.run(f.t, statement)
	table.statements = append(table.statements, statement+";")
}

func (f *ddlFixture) note(text string) {
	for _, table := range f.tables {
		table.statements = append(table.statements, "-- "+text)
	}
}

// rows returns a table's rows with each value as text.
func (f *ddlFixture) rows(table *judgedTable, where string) (rows []map[string]string) {
	names := slicesx.Map(table.columns, func(c drawnColumn) string { return c.name })
	texts := slicesx.Map(names, func(name string) string { return "COALESCE(HEX(CONVERT(" + name + " USING utf8mb4)), '')" })

	for _, values := range f.query("SELECT " + strings.Join(texts, ", ") + " FROM " + table.name + where) {
		row := map[string]string{}
		for i, name := range names {
			var text []byte
			_, _ = fmt.Sscanf(values[i], "%X", &text) // NULL stays empty
			row[name] = string(text)
		}
		rows = append(rows, row)
	}
	return rows
}

func (f *ddlFixture) query(sql string) (rows [][]string) {
	f.t.Helper()
	result, err := f.db.conn.Execute(sql)
	if err != nil {
		f.t.Fatalf("%s: %v", sql, err)
	}

	for _, values := range result.Values {
		row := make([]string, len(values))
		for i := range values {
			row[i] = string(values[i].AsString())
		}
		rows = append(rows, row)
	}
	return rows
}

// key returns the column by which the server identifies a table's rows, or "".
func (f *ddlFixture) key(table *judgedTable) string {
	found := f.query("SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = '" +
		table.name + "' AND COLUMN_KEY = 'PRI'")
	if len(found) == 0 {
		return ""
	}
	return found[0][0]
}

// carried returns what a message has of a row.
func carried(table, key string, row map[string]string) string {
	words := []string{"key=" + row[key]}
	if strings.HasPrefix(table, "payload") {
		for _, name := range payloadColumns {
			words = append(words, name+"="+row[name])
		}
	}
	return strings.Join(words, " ")
}

// asLogged leaves out the generated column where MariaDB 11.8 does: in updates and deletes.
func (f *ddlFixture) asLogged(op string, row map[string]string) map[string]string {
	if op != "c" && f.db.server.Flavour() == mysql.MariaDB {
		row = maps.Clone(row)
		delete(row, "hash")
	}
	return row
}

func (f *ddlFixture) insert(table *judgedTable) {
	assignments := table.values()
	f.mustRun(table, "INSERT INTO "+table.name+" SET "+strings.Join(assignments, ", "))

	isID := func(assignment string) bool { return strings.HasPrefix(assignment, "id ") }
	row := f.rows(table, " WHERE "+*slicesx.Find(assignments, isID))[0]
	table.expect("c ", f.key(table), row)
}

// expect notes the message of a write. Without names in the binlog, a table whose index was dropped
// keeps the key that its consumers know, until the catalog has shown the next one.
func (table *judgedTable) expect(op, key string, row map[string]string) {
	line := op + carried(table.name, key, row)
	table.want = append(table.want, line)

	if table.mayKeepKey {
		former := op + carried(table.name, map[string]string{"id": "code", "code": "id"}[key], row)
		table.underFormerKey[former] = append(table.underFormerKey[former], line)
	}
}

func (f *ddlFixture) write(table *judgedTable) {
	rows, key := f.rows(table, ""), f.key(table)
	row := draw(f.random, rows...)
	if len(rows) < 4 || key == "" || f.random.IntN(3) == 0 {
		f.insert(table)
		return
	}

	where := " WHERE " + key + " = " + row[key]
	table.written = append(table.written, row[key])

	if f.random.IntN(3) == 0 {
		f.mustRun(table, "DELETE FROM "+table.name+where)
		table.expect("d ", key, f.asLogged("d", row))
		return
	}

	f.mustRun(table, fmt.Sprintf("UPDATE %s SET name = 'ü%d'%s", table.name, table.next(), where))
	table.expect("u ", key, f.asLogged("u", f.rows(table, where)[0]))
}

// alter draws statements until the server accepts one that leaves the table a key.
func (f *ddlFixture) alter(table *judgedTable, kinds []func() []ddlClause, logged bool) {
	f.db.run(f.t, fmt.Sprintf("SET sql_log_bin = %t", logged))
	defer f.db.run(f.t, "SET sql_log_bin = ON")

	for {
		before := slices.Clone(table.columns)
		statement := table.alter(kinds)

		if _, err := f.db.conn.Execute(statement); err == nil {
			table.statements = append(table.statements, fmt.Sprintf("%s; -- logged: %t", statement, logged))

			dropsIndex := strings.Contains(statement, "DROP PRIMARY") || strings.Contains(statement, "DROP INDEX")
			if dropsIndex && !f.hasNames && !table.mayKeepKey {
				table.mayKeepKey, table.underFormerKey = true, map[string][]string{}
			}
			break
		}
		table.columns = before
	}

	if f.key(table) == "" {
		f.mustRun(table, "ALTER TABLE "+table.name+" ADD PRIMARY KEY ("+draw(f.random, "id", "code")+")")
	}
}

// runRound migrates and writes while the stream runs, lags, restarts and crashes.
func (f *ddlFixture) runRound() {
	f.note("a new round")
	for _, table := range f.tables {
		*table = judgedTable{drawnTable: table.drawnTable, statements: table.statements, before: f.rows(table, ""), keyBefore: f.key(table)}
	}
	f.addTable(false, f.random.IntN(2) == 0, false).isNew = true

	gaps := len(f.reader.memory.Gaps())
	f.checkpoint = f.reader.pos
	var changes []string

	for range 70 {
		switch table, n := draw(f.random, f.tables...), f.random.IntN(20); {
		case n < 10:
			f.write(table)
		case n < 18 && table.harmless:
			f.alter(table, table.harmlessKinds(), true)
		case n < 18:
			f.alter(table, table.allKinds(), true)
		case n == 18:
			changes = append(changes, f.read()...)
		default:
			f.restart()
		}
	}

	for _, table := range f.tables {
		if !table.harmless && !table.isNew && f.random.IntN(3) == 0 {
			changes = append(changes, f.alterUnlogged(table)...)
		}
		f.write(table)
	}

	changes = append(changes, f.settle()...)
	for _, table := range f.tables {
		f.judge(table, changes, f.gapsOf(table, gaps))
	}
	f.wantLaterWritesRight()
}

// alterUnlogged comes last in a round, because a later statement could undo it before the catalog
// is read. Logged DDL that is still unconfirmed could likewise be undone by this one.
func (f *ddlFixture) alterUnlogged(table *judgedTable) (changes []string) {
	changes = f.settle()

	table.hasUnloggedDDL = true
	f.alter(table, table.unloggedKinds(), false)
	return changes
}

func (f *ddlFixture) restart() {
	from := draw(f.random, f.reader.pos, f.checkpoint)
	f.note(fmt.Sprint("a restart at ", from))

	f.reader.close(f.t)
	f.reader = f.db.openStream(f.t, f.newSource(), from, f.reader.memory)
}

// read reads to the end of the binlog, and returns a line for each change, after its table's name.
func (f *ddlFixture) read() (lines []string) {
	marker := fmt.Sprint(nextID.Add(1))

	f.db.batchesAfter(f.t, f.reader, "INSERT INTO done VALUES ("+marker+")", func(b *source.Batch) {
		for i := range b.Changes {
			lines = append(lines, f.describe(&b.Changes[i]))
		}
		f.reader.pos = cmp.Or(b.Pos, f.reader.pos)
	})

	f.note(fmt.Sprint("the stream has reached ", f.reader.pos))
	return lines
}

func (f *ddlFixture) describe(c *source.Change) string {
	values := c.New
	if values == nil {
		values = c.Old
	}

	row := map[string]string{}
	for i, v := range values {
		row[c.Table.Columns[i]] = string(v.Bytes)
	}

	name := strings.TrimPrefix(c.Table.Name, f.db.prefix())
	return name + " " + c.Op.String() + " " + carried(name, c.Table.PrimaryKey[0], f.asLogged(c.Op.String(), row))
}

// settle reads until the stream has compared all tables with the catalog. It reads the catalog in
// one call of read, and reaches the position of that reading in the next.
func (f *ddlFixture) settle() []string {
	lines := append(f.read(), f.read()...)

	for next := mysql.NextCheck(f.reader.stream); !next.IsZero(); next = mysql.NextCheck(f.reader.stream) {
		<-time.After(time.Until(next))
		lines = slices.Concat(lines, f.read(), f.read())
	}
	return lines
}

func linesOf(table *judgedTable, changes []string) (lines []string) {
	for _, change := range changes {
		if line, ok := strings.CutPrefix(change, table.name+" "); ok {
			lines = append(lines, line)
		}
	}
	return lines
}

// gapsOf returns a table's gaps, except for the first few of all tables.
func (f *ddlFixture) gapsOf(table *judgedTable, skipped int) []source.Gap {
	return slicesx.Filter(f.reader.memory.Gaps()[skipped:], func(g source.Gap) bool { return g.Table == f.db.prefix()+table.name })
}

func (f *ddlFixture) judge(table *judgedTable, changes []string, gaps []source.Gap) {
	hasGap := func(text string) bool {
		return slices.ContainsFunc(gaps, func(g source.Gap) bool { return strings.Contains(g.Cause, text) })
	}
	admitsMisreading := slices.ContainsFunc(gaps, func(g source.Gap) bool { return g.Kind == source.GapMissed })

	got := linesOf(table, changes)
	wrong := slicesx.Filter(slicesx.Without(got, table.want...), func(line string) bool { return table.underFormerKey[line] == nil })
	missing := slicesx.Without(table.want, got...)
	for _, line := range got {
		missing = slicesx.Without(missing, table.underFormerKey[line]...)
	}

	// MariaDB hides from a user with column grants that a table has no foreign key.
	if table.hasColumnGrants && f.db.server.Flavour() == "mariadb" {
		gaps = slicesx.WithoutFunc(gaps, func(g source.Gap) bool { return g.Kind == source.GapUnfollowed })
	}

	switch {
	case table.harmless && len(gaps) > 0:
		f.fail(table, "got the gaps %+v, want none for harmless DDL", gaps)
	case !table.hasUnloggedDDL && hasGap("sql_log_bin"):
		f.fail(table, "got the gaps %+v, want logged DDL to be predicted", gaps)
	case len(wrong)+len(missing) > 0 && !admitsMisreading:
		f.fail(table, "got the messages %q, want %q; the gaps are %+v", wrong, missing, gaps)
	case len(gaps) == 0:
		f.wantUnwrittenRowsUnchanged(table)
	}
}

// wantUnwrittenRowsUnchanged checks a table that is not resent, for a consumer that has loaded all
// its columns, and has kept each payload.
func (f *ddlFixture) wantUnwrittenRowsUnchanged(table *judgedTable) {
	key := f.key(table)
	now := map[string]map[string]string{}
	for _, row := range f.rows(table, "") {
		now[row[key]] = row
	}

	for _, was := range table.before {
		if slices.Contains(table.written, was[table.keyBefore]) {
			continue
		}

		is := now[was[table.keyBefore]]
		for _, name := range slices.Sorted(maps.Keys(was)) {
			value, exists := is[name]
			if is == nil || exists && !isSameValue(name, was[name], value) {
				f.fail(table, "got no gap, want one: the row %v is now %v", was, is)
				return
			}
		}
	}

	for _, line := range table.want {
		id := strings.TrimPrefix(strings.Fields(line)[1], "key=")
		if table.isNew && line[0] != 'd' && !slices.Contains(table.written, id) && !isSamePayload(line[2:], carried(table.name, key, f.asLogged(line[:1], now[id]))) {
			f.fail(table, "got no gap, want one: the message %q is outdated by %v", line, now[id])
		}
	}
}

// isSameValue takes 1.5 for 1.50.
func isSameValue(column, a, b string) bool {
	return a == b || column == "price" && strings.TrimRight(a, "0") == strings.TrimRight(b, "0")
}

func isSamePayload(a, b string) bool {
	return slices.EqualFunc(strings.Fields(a), strings.Fields(b), func(a, b string) bool {
		column, _, _ := strings.Cut(a, "=")
		return isSameValue(column, a, b)
	})
}

// wantLaterWritesRight shows that nothing is misread after the gaps, which a resend would not heal.
func (f *ddlFixture) wantLaterWritesRight() {
	for _, table := range f.tables {
		table.want = nil
		f.insert(table)
	}

	changes := f.read()
	for _, table := range f.tables {
		if got := linesOf(table, changes); !slices.Equal(got, table.want) {
			f.fail(table, "got the messages %q after the round, want %q; the gaps are %+v", got, table.want, f.gapsOf(table, 0))
		}
	}
}

func (f *ddlFixture) fail(table *judgedTable, format string, args ...any) {
	f.t.Helper()
	f.t.Errorf("%s: %s\n%s", table.name, fmt.Sprintf(format, args...), strings.Join(table.statements, "\n"))
}
