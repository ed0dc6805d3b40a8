package postgres

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
)

const (
	// documentConnections is how many connections load the documents of all stores of a process.
	documentConnections = 2
	// documentTimeout bounds a statement that loads documents. It holds a lock on its tables, behind which a migration would wait.
	documentTimeout = 5 * time.Second
)

// Loader loads documents over a few connections, which all stores of a process share.
type Loader struct {
	source *Source
	free   chan *pgx.Conn // nil in it: to be opened
}

// NewLoader returns a loader; it does not connect.
func (s *Source) NewLoader(func() source.Position) source.Loader {
	l := &Loader{source: s, free: make(chan *pgx.Conn, documentConnections)}
	for range documentConnections {
		l.free <- nil
	}
	return l
}

// Close ends the connections that are not in use.
func (l *Loader) Close(ctx context.Context) {
	for range len(l.free) {
		if conn := <-l.free; conn != nil {
			hangUp(ctx, conn)
		}
	}
}

// use calls do with a connection. After an error the connection is closed, unless the server has only refused a statement.
func (l *Loader) use(ctx context.Context, do func(*pgx.Conn) error) error {
	var conn *pgx.Conn
	select {
	case conn = <-l.free:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { l.free <- conn }()
	if conn == nil || conn.IsClosed() {
		settings := l.source.conn.Copy()
		maps.Copy(settings.RuntimeParams, map[string]string{
			"row_security":                    "off", // an error instead of rows that are left out, whose documents would be deleted
			"lock_timeout":                    strconv.FormatInt(pageLockTimeout.Milliseconds(), 10),
			"statement_timeout":               strconv.FormatInt(documentTimeout.Milliseconds(), 10),
			"jit":                             "off", // compiling takes longer than the statement
			"max_parallel_workers_per_gather": "0",
		})
		var err error
		if conn, err = connectToRead(ctx, settings); err != nil {
			conn = nil
			return err
		}
	}
	err := do(conn)
	var refused *pgconn.PgError
	if err != nil && !errors.As(err, &refused) {
		hangUp(ctx, conn)
		conn = nil
	}
	return err
}

// documents implements source.Documents.
type documents struct {
	loader       *Loader
	store, table string
	query        string

	mu   sync.Mutex
	plan *documentPlan // nil: to be made
}

// Documents returns the documents that a query makes of the rows of a table; "" is the row itself. store names them in errors.
func (l *Loader) Documents(q source.Query) source.Documents {
	store, table, query := q.Table, q.Table, q.SQL
	query = strings.TrimRight(strings.TrimSpace(query), "; \n")
	if query == "" {
		query = "SELECT * FROM " + quoteTable(table)
	}
	return &documents{loader: l, store: store, table: table, query: query}
}

// Load implements source.Documents. If the keys take too long together, it loads half of them at a time, down to one.
func (d *documents) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	found, refused := make(map[string][]source.Field, len(keys)), map[string]error{}
	if err := d.load(ctx, keys, found, refused); err != nil {
		return d.loader.source.explain(err)
	}
	for i, key := range keys {
		if found[key] == nil && refused[key] == nil {
			continue
		}
		if err := each(i, found[key], refused[key]); err != nil {
			return err
		}
	}
	return nil
}

// Await implements source.Documents.
func (d *documents) Await(context.Context, []source.Commit) error { return nil }

// Keys implements source.Documents.
func (d *documents) Keys(context.Context, string, int) (keys []string, next string, err error) {
	return nil, "", errors.ErrUnsupported
}

func (d *documents) load(ctx context.Context, keys []string, found map[string][]source.Field, refused map[string]error) error {
	err := d.loader.use(ctx, func(conn *pgx.Conn) error {
		plan, err := d.planOf(ctx, conn)
		if err != nil {
			return err
		}
		err = plan.load(ctx, conn, keys, found, refused)
		var pg *pgconn.PgError
		if errors.As(err, &pg) && strings.HasPrefix(pg.Code, syntaxOrAccess) { // a table may have been altered
			d.forget()
			if plan, err = d.planOf(ctx, conn); err == nil {
				err = plan.load(ctx, conn, keys, found, refused)
			}
		}
		return err
	})
	switch {
	case err == nil:
		return nil
	case !isCode(err, "57014"): // not cancelled by the timeout
		return classify(err, "loading documents of store "+d.store)
	case len(keys) > 1:
		half := len(keys) / 2
		return errors.Join(d.load(ctx, keys[:half], found, refused), d.load(ctx, keys[half:], found, refused))
	}
	refused[keys[0]] = fmt.Errorf("the query takes more than %s for this row: look at its plan for a table that is read as a whole", documentTimeout)
	return nil
}

func (d *documents) planOf(ctx context.Context, conn *pgx.Conn) (*documentPlan, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.plan != nil {
		return d.plan, nil
	}
	plan, err := d.makePlan(ctx, conn)
	if err == nil {
		d.plan = plan
	}
	return plan, err
}

func (d *documents) forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.plan = nil
}

// documentPlan is the statement that loads documents, with the meaning of its columns.
type documentPlan struct {
	sql    string
	key    []attribute // the columns of the key of a message
	fields []documentField
}

type documentField struct {
	name   string
	as     source.Notation
	decode pgoutput.ValueDecoder
}

func (d *documents) makePlan(ctx context.Context, conn *pgx.Conn) (*documentPlan, error) {
	found, err := tables(ctx, conn, func(name string) bool { return name == d.table })
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, d.fault(nil, "there is no table %s in database %s", d.table, conn.Config().Database)
	}
	plan := &documentPlan{}
	for _, name := range d.loader.source.selector.Key(d.table, found[0].primaryKey()) {
		if i := slices.IndexFunc(found[0].Columns, func(a attribute) bool { return a.Name == name }); i >= 0 {
			plan.key = append(plan.key, found[0].Columns[i])
		}
	}
	described, err := conn.PgConn().Prepare(ctx, "", "SELECT * FROM (\n"+d.query+"\n) q", nil)
	var refused *pgconn.PgError
	if errors.As(err, &refused) {
		return nil, d.fault(refused, "the database refuses the query of store %s", d.store)
	}
	if err != nil {
		return nil, err
	}
	nested, err := nestedTypes(ctx, conn)
	if err != nil {
		return nil, err
	}
	var list, names []string
	for _, f := range described.Fields {
		column := "d." + quoteName(f.Name)
		field := documentField{name: f.Name, decode: pgoutput.TextDecoder(f.DataTypeOID)}
		switch {
		case slices.Contains(names, f.Name):
			return nil, d.fault(nil, "the query of store %s returns two columns %q", d.store, f.Name)
		case nested[f.DataTypeOID]:
			column, field.as = "to_json("+column+")", source.JSON
		case f.DataTypeOID == pgtype.JSONOID, f.DataTypeOID == pgtype.JSONBOID:
			field.as = source.JSON
		case f.DataTypeOID == pgtype.NumericOID:
			field.as = source.Decimal
		}
		list, names, plan.fields = append(list, column), append(names, f.Name), append(plan.fields, field)
	}
	var same, asked, arrays []string
	for i, k := range plan.key {
		if !slices.Contains(names, k.Name) {
			return nil, d.fault(nil, "the query of store %s returns no column %s, by which its rows are found: add it under this name", d.store, k.Name)
		}
		part := "k" + strconv.Itoa(i)
		same = append(same, fmt.Sprintf("q.%s = i.%s::%s", quoteName(k.Name), part, k.TypeName))
		asked, arrays = append(asked, part), append(arrays, fmt.Sprintf("$%d::text[]", i+1))
	}
	// One key at a time is a constant to the planner, which then uses indexes also within subqueries and aggregates. OFFSET 0 keeps it from
	// turning the whole into a join, which would read their tables.
	plan.sql = fmt.Sprintf("SELECT i.n, %s FROM unnest(%s) WITH ORDINALITY i(%s, n) CROSS JOIN LATERAL (SELECT * FROM (\n%s\n) q WHERE %s OFFSET 0) d",
		strings.Join(list, ", "), strings.Join(arrays, ", "), strings.Join(asked, ", "), d.query, strings.Join(same, " AND "))
	return plan, nil
}

func (d *documents) fault(err *pgconn.PgError, what string, args ...any) error {
	f := &kafkasync.Fault{Class: kafkasync.Wait, What: fmt.Sprintf(what, args...), Fix: "correct the store " + d.store + " in the file, and start 'kafkasync stores' again"}
	if err != nil {
		f.Err = oneLine{err}
	}
	return f
}

// nestedTypes returns the types whose values the server turns into JSON: arrays and rows.
func nestedTypes(ctx context.Context, conn *pgx.Conn) (map[uint32]bool, error) {
	rows, err := conn.Query(ctx, "SELECT oid FROM pg_type WHERE typcategory IN ('A', 'C')")
	if err != nil {
		return nil, err
	}
	return collectTables(rows)
}

// load runs the statement for some keys.
func (p *documentPlan) load(ctx context.Context, conn *pgx.Conn, keys []string, found map[string][]source.Field, refused map[string]error) error {
	args, err := p.arguments(keys)
	if err != nil {
		return err
	}
	var b source.Batch
	rows := conn.PgConn().ExecParams(ctx, p.sql, args, nil, nil, nil)
	for rows.NextRow() {
		values := rows.Values()
		n, err := strconv.Atoi(string(values[0]))
		if err != nil || n < 1 || n > len(keys) {
			_, _ = rows.Close()
			return fmt.Errorf("reading documents: got the ordinal %q for %d keys", values[0], len(keys))
		}
		key := keys[n-1]
		if found[key] != nil {
			refused[key] = errors.New("the query returns several rows for this one: join tables with many rows for each by an aggregate, such as json_agg")
			continue
		}
		doc := make([]source.Field, len(p.fields))
		for i, f := range p.fields {
			doc[i] = source.Field{Name: f.name, As: f.as, Value: source.Value{Kind: source.Null}}
			if values[1+i] == nil {
				continue
			}
			if doc[i].Value, err = f.decode(&b, values[1+i]); err != nil {
				refused[key] = fmt.Errorf("column %s: %w", f.name, err)
			}
		}
		found[key] = doc
	}
	_, err = rows.Close()
	for key := range refused {
		delete(found, key)
	}
	return err
}

// arguments returns the parts of the keys, as one array for each column.
func (p *documentPlan) arguments(keys []string) ([][]byte, error) {
	arrays := make([][]string, len(p.key))
	for _, key := range keys {
		parts := []string{key}
		if len(p.key) > 1 {
			var raw []json.RawMessage
			if err := json.Unmarshal([]byte(key), &raw); err != nil || len(raw) != len(p.key) {
				return nil, fmt.Errorf("the key %.200q does not have %d parts", key, len(p.key))
			}
			parts = make([]string, len(raw))
			for i := range raw {
				if json.Unmarshal(raw[i], &parts[i]) != nil { // a number or a bool, as the server reads it
					parts[i] = string(raw[i])
				}
			}
		}
		for i, part := range parts {
			if p.key[i].TypeOID == pgtype.ByteaOID {
				part = `\x` + part
			}
			arrays[i] = append(arrays[i], part)
		}
	}
	args := make([][]byte, len(arrays))
	for i, parts := range arrays {
		args[i] = []byte{'{'}
		for n, part := range parts {
			if n > 0 {
				args[i] = append(args[i], ',')
			}
			args[i] = append(args[i], `"`+strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(part)+`"`...)
		}
		args[i] = append(args[i], '}')
	}
	return args, nil
}
