package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// Examine implements source.Examiner. After EXPLAIN, the server shows the query as it has understood it, which query_text.go reads. The plan
// of the statement that loads documents tells which tables are read as a whole.
func (s *Source) Examine(ctx context.Context, q source.Query) (r *source.Reading, err error) {
	loader := s.newLoader(func() source.Position { return "" }) // of its own, because the exam changes the settings of the session
	defer loader.Close(ctx)
	err = loader.Use(ctx, func(ctx context.Context, c *documentConn) error {
		statement, err := c.statement(ctx, q)
		if err != nil {
			return err
		}
		e := &queryExam{session: c.session, mariaDB: s.mariaDB(), schema: statement.schema, relations: map[string]*readRelation{}}
		r, err = e.run(ctx, statement)
		return err
	})
	return r, err
}

// queryExam asks a server about one query.
type queryExam struct {
	session   *session
	mariaDB   bool
	schema    string // of the tables whose names have none
	relations map[string]*readRelation
}

// readRelation is a table or a view that a query names.
type readRelation struct {
	columns []string
	rows    int64
	view    string // its definition; "" for a table
}

const examining = "examining the query"

func (e *queryExam) run(ctx context.Context, s *documentStatement) (*source.Reading, error) {
	loading, err := e.loadingPlans(ctx, s)
	if err != nil {
		return nil, err
	}
	// A subquery that is materialized has no names in the text.
	settings := "SET sql_quote_show_create = 1, sql_notes = 1, optimizer_switch = 'materialization=off" + map[bool]string{true: ",exists_to_in=off"}[e.mariaDB] + "'"
	if _, err := ask(ctx, e.session.conn, examining, settings); err != nil {
		return nil, err
	}
	// With an example for the ids, the server would read that row, and print its values in place of the joins.
	plan, err := e.explain(ctx, s.text.With("(NULL"+strings.Repeat(", NULL", len(s.key)-1)+")) IS NULL AND (TRUE"))
	if err != nil {
		return nil, err
	}
	notes, err := e.session.askTexts(ctx, examining, "SHOW WARNINGS")
	if err != nil {
		return nil, err
	}
	const understood = "1003"
	at := slices.IndexFunc(notes, func(note []string) bool { return note[1] == understood })
	if at < 0 {
		return nil, errors.New(examining + ": the server does not show how it has understood it")
	}
	t := newTextReader(s.of.Table, s.key, e.schema, func(table string) (*readRelation, error) { return e.relation(ctx, table) })
	if err := t.read(notes[at][2]); err != nil {
		return nil, err
	}
	t.compare(plan)
	e.addScans(t, loading)
	return t.Reading, e.describe(ctx, t.Reading)
}

// plannedTable is a row of EXPLAIN.
type plannedTable struct {
	alias, access string
	rows          int64
}

// loadingPlans returns the plans of the statement for one document and for several: MariaDB may read a whole table for only one of them.
func (e *queryExam) loadingPlans(ctx context.Context, s *documentStatement) ([]plannedTable, error) {
	const several = 3
	keys, err := s.c.someKeys(ctx, s.of.Table, several)
	if err != nil || len(keys) == 0 {
		return nil, err
	}
	var all []plannedTable
	for _, n := range []int{1, len(keys)} {
		sql, err := s.sql(keys[:n])
		if err != nil {
			return nil, err
		}
		plan, err := e.explain(ctx, sql)
		if err != nil {
			return nil, err
		}
		all = append(all, plan...)
	}
	return all, nil
}

func (e *queryExam) explain(ctx context.Context, sql string) ([]plannedTable, error) {
	result, err := ask(ctx, e.session.conn, examining, map[bool]string{false: "EXPLAIN FORMAT=TRADITIONAL ", true: "EXPLAIN EXTENDED "}[e.mariaDB]+sql)
	var refused *mysql.MyError
	if errors.As(err, &refused) && refused.Code == mysql.ER_VIEW_NO_EXPLAIN {
		return nil, e.hiddenView(refused)
	}
	if err != nil {
		return nil, err
	}
	plan := make([]plannedTable, result.RowNumber())
	for i := range plan {
		alias, aliasErr := result.GetStringByName(i, "table")
		access, accessErr := result.GetStringByName(i, "type")
		rows, rowsErr := result.GetStringByName(i, "rows")
		if err := errors.Join(aliasErr, accessErr, rowsErr); err != nil {
			return nil, fmt.Errorf("%s: reading its plan: %w", examining, err)
		}
		plan[i] = plannedTable{alias: alias, access: access}
		plan[i].rows, _ = strconv.ParseInt(rows, 10, 64) // NULL where no table is read
	}
	return plan, nil
}

func (e *queryExam) hiddenView(err error) error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: "user " + e.session.server.user + " may not see what a view of the query reads", Err: err,
		Fix: fmt.Sprintf("GRANT SELECT, SHOW VIEW ON %s.* TO %s;", quoteName(e.schema), e.session.server.user),
	}
}

// addScans notes the tables that a plan reads as a whole. It names them only by their aliases, so of two tables with the same alias
// the one is taken whose size fits better.
func (e *queryExam) addScans(t *textReader, plan []plannedTable) {
	for _, step := range plan {
		if !slices.Contains([]string{"ALL", "index", "range"}, step.access) || len(t.aliases[step.alias]) == 0 {
			continue
		}
		distance := func(use int) int64 {
			rows := e.relations[t.Uses[use].Table].rows
			return max(rows-step.rows, step.rows-rows)
		}
		use := slices.MinFunc(t.aliases[step.alias], func(a, b int) int { return int(distance(a) - distance(b)) })
		t.Scanned[t.Uses[use].Table] = max(t.Scanned[t.Uses[use].Table], step.rows)
	}
}

// relation returns a table or a view; nil if there is none of that name.
func (e *queryExam) relation(ctx context.Context, table string) (*readRelation, error) {
	if known := e.relations[table]; known != nil {
		return known, nil
	}
	where := inCatalog(source.SplitName(table))
	rows, err := e.session.askTexts(ctx, examining, "SELECT COLUMN_NAME, (SELECT TABLE_TYPE FROM information_schema.TABLES"+where+"), (SELECT TABLE_ROWS FROM information_schema.TABLES"+where+
		") FROM information_schema.COLUMNS"+where+" ORDER BY ORDINAL_POSITION")
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	r := &readRelation{}
	r.rows, _ = strconv.ParseInt(rows[0][2], 10, 64) // NULL for a view
	for _, row := range rows {
		r.columns = append(r.columns, row[0])
	}
	if rows[0][1] == "VIEW" {
		if rows, err = e.session.askTexts(ctx, examining, "SELECT VIEW_DEFINITION FROM information_schema.VIEWS"+where); err != nil {
			return nil, err
		}
		if len(rows) == 0 || rows[0][0] == "" {
			return nil, e.hiddenView(nil)
		}
		r.view = rows[0][0]
	}
	e.relations[table] = r
	return r, nil
}

// describe sets the tables of a reading.
func (e *queryExam) describe(ctx context.Context, r *source.Reading) error {
	server, err := lookAtServer(ctx, e.session.conn, e.session.server.host)
	if err != nil {
		return err
	}
	r.Tables = map[string]*source.ReadTable{}
	for _, use := range r.Uses {
		if r.Tables[use.Table] != nil {
			continue
		}
		t, err := e.indexes(ctx, use.Table)
		if err != nil {
			return err
		}
		if !server.is("binlog_row_image", "FULL", "FULL_NODUP") {
			t.Old, t.OldFix = t.PrimaryKey, server.set("", "binlog_row_image = 'FULL'")
		}
		if e.mariaDB || !server.atLeast(loggedMajor, loggedMinor) || server.on("innodb_native_foreign_keys") {
			if t.Cascades, err = e.cascades(ctx, use.Table); err != nil {
				return err
			}
		}
		r.Tables[use.Table] = t
	}
	return nil
}

func (e *queryExam) indexes(ctx context.Context, table string) (*source.ReadTable, error) {
	rows, err := e.session.askTexts(ctx, examining, "SELECT INDEX_NAME, NON_UNIQUE, COLUMN_NAME FROM information_schema.STATISTICS"+inCatalog(source.SplitName(table))+
		" AND INDEX_TYPE IN ('BTREE', 'HASH') ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX")
	t := &source.ReadTable{}
	var columns []string
	for i, row := range rows {
		if columns = append(columns, row[2]); i+1 < len(rows) && rows[i+1][0] == row[0] {
			continue
		}
		if row[0] == primaryIndex {
			t.PrimaryKey = columns
		}
		if row[1] == "0" {
			t.Unique = append(t.Unique, columns)
		}
		t.Indexes, columns = append(t.Indexes, columns), nil
	}
	return t, err
}

// cascades returns the tables whose changes change rows of a table through a foreign key.
func (e *queryExam) cascades(ctx context.Context, table string) ([]string, error) {
	schema, name := source.SplitName(table)
	rows, err := e.session.askTexts(ctx, examining, "SHOW CREATE TABLE "+quoteName(schema)+"."+quoteName(name))
	if denied(err) { // the checks of the source name the privilege
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var parents []string
	for _, link := range foreignKeyLine.FindAllStringSubmatch(rows[0][1], -1) {
		if !foreignKeyAction.MatchString(link[3]) {
			continue
		}
		in, parent, qualified := source.ParseName(link[2])
		if !qualified {
			in, parent, _ = source.ParseName(quoteName(schema) + "." + link[2])
		}
		parents = append(parents, source.FullName(in, parent))
	}
	return parents, nil
}
