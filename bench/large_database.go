package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	protocol "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/jackc/pgx/v5"
)

// largeName names the database, the pipeline and the index of the part "large".
const largeName = "large"

// largeDatabase is what the part "large" needs of a database.
type largeDatabase interface {
	largeDialect() largeDialect
	createLargeDatabase(ctx context.Context) error
	connectToLarge(ctx context.Context) (session, error)
	// streamDocuments runs a query of ids and JSON texts, which are valid only during the call.
	streamDocuments(ctx context.Context, sql string, each func(id int64, body []byte) error) error
	// productsRead returns how many rows of products the server has read so far.
	productsRead(ctx context.Context) (int64, error)
}

// largeDialect holds what differs between the databases.
type largeDialect struct {
	pid           int
	source, table string // for the config file
	query         string
	toJSON        string   // makes a document of the query's row q
	finish        []string // after the tables are filled
	retype        string   // changes a column that the query reads, but no document
}

const largeQuery = "SELECT p.id, p.name, p.price, c.name AS category, (SELECT %s FROM variants v WHERE v.product_id = p.id) AS skus " +
	"FROM products p LEFT JOIN categories c ON c.id = p.category_id"

// largeTablesSQL creates products with two variants each. Every third product is in category 1.
func largeTablesSQL(products int) []string {
	const product = "INSERT INTO products SELECT n, CONCAT('Product number ', n), n %% 1000 + 0.5, " +
		"CASE n %% 3 WHEN 0 THEN 1 ELSE 2 + n %% 97 END FROM (%s) numbers ORDER BY n"

	all := []string{
		"CREATE TABLE categories (id bigint PRIMARY KEY, name varchar(100) NOT NULL)",
		"CREATE TABLE products (id bigint PRIMARY KEY, name varchar(100) NOT NULL, price numeric(10,2) NOT NULL, category_id bigint)",
		"CREATE TABLE variants (id bigint PRIMARY KEY, product_id bigint NOT NULL, sku varchar(40) NOT NULL)",
		fmt.Sprintf(product, "SELECT 1 AS n"),
	}
	for n := 1; n < products; n *= 2 { // each statement doubles the number of rows
		all = append(all, fmt.Sprintf(product, fmt.Sprintf("SELECT id + %d AS n FROM products WHERE id <= %d", n, products-n)))
	}

	return append(all,
		"INSERT INTO categories SELECT id, CONCAT('Category ', id) FROM products WHERE id <= 100",
		"INSERT INTO variants SELECT 2 * id - k, id, CONCAT('SKU-', 2 * id - k) FROM products, (SELECT 0 AS k UNION ALL SELECT 1) two ORDER BY 1",
		"CREATE INDEX products_category ON products (category_id)",
		"CREATE INDEX variants_product ON variants (product_id)",
	)
}

func (p *postgres) largeDialect() largeDialect {
	return largeDialect{
		pid:    p.server.PID(),
		source: fmt.Sprintf("{postgres: {url: %q}}", p.server.URL(largeName)),
		table:  "public.products",
		query:  fmt.Sprintf(largeQuery, "json_agg(v.sku ORDER BY v.id)"),
		toJSON: "row_to_json(q)::text",
		finish: []string{"ALTER TABLE variants REPLICA IDENTITY FULL", "VACUUM ANALYZE", "CHECKPOINT"},
		retype: "ALTER TABLE categories ALTER COLUMN name TYPE varchar(90)",
	}
}

func (p *postgres) createLargeDatabase(ctx context.Context) error {
	return p.server.CreateDatabase(ctx, largeName)
}

// connectToLarge returns a session that plans like kafkasync's, so that CPU times are comparable.
func (p *postgres) connectToLarge(ctx context.Context) (session, error) {
	conn, err := pgx.Connect(ctx, p.server.URL(largeName))
	if err != nil {
		return nil, fmt.Errorf("connecting to Postgres: %w", err)
	}

	s := postgresSession{conn}
	if err := s.exec(ctx, "SET jit = off; SET max_parallel_workers_per_gather = 0"); err != nil {
		return nil, errors.Join(err, s.close(ctx))
	}
	return s, nil
}

func (p *postgres) streamDocuments(ctx context.Context, sql string, each func(int64, []byte) error) (err error) {
	s, err := p.connectToLarge(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close(ctx)) }()

	var id int64
	var body []byte
	rows, _ := s.(postgresSession).conn.Query(ctx, sql) // ForEachRow returns the error
	_, err = pgx.ForEachRow(rows, []any{&id, &body}, func() error { return each(id, body) })
	return err
}

// productsRead misses the rows of index-only scans, which Postgres counts only for each index.
func (p *postgres) productsRead(ctx context.Context) (rows int64, err error) {
	// An idle session reports its statistics within 10 s.
	if err := sleep(ctx, 11*time.Second); err != nil {
		return 0, err
	}

	s, err := p.connectToLarge(ctx)
	if err != nil {
		return 0, err
	}

	const sql = "SELECT idx_tup_fetch + seq_tup_read FROM pg_stat_user_tables WHERE relname = 'products'"
	err = s.(postgresSession).conn.QueryRow(ctx, sql).Scan(&rows)
	return rows, errors.Join(err, s.close(ctx))
}

func (m *mysql) largeDialect() largeDialect {
	d := largeDialect{
		pid:    m.server.PID(),
		source: m.sourceConfig(),
		table:  largeName + ".products",
		query:  fmt.Sprintf(largeQuery, "JSON_ARRAYAGG(v.sku)"),
		toJSON: "JSON_OBJECT('id', id, 'name', name, 'price', price, 'category', category, 'skus', skus)",
		finish: []string{"ANALYZE TABLE categories, products, variants"},
		retype: "ALTER TABLE categories MODIFY name varchar(90) NOT NULL",
	}
	if m.isMariaDB() {
		d.finish = append(d.finish, "SET GLOBAL userstat = 1")
	}
	return d
}

func (m *mysql) isMariaDB() bool { return m.server.Flavour() == "mariadb" }

func (m *mysql) createLargeDatabase(ctx context.Context) error {
	return m.server.CreateDatabase(ctx, largeName)
}

func (m *mysql) connectToLarge(ctx context.Context) (session, error) {
	conn, err := m.server.Connect(ctx, largeName)
	if err != nil {
		return nil, err
	}
	return mysqlSession{conn}, nil
}

func (m *mysql) streamDocuments(ctx context.Context, sql string, each func(int64, []byte) error) error {
	conn, err := m.server.Connect(ctx, largeName)
	if err != nil {
		return err
	}

	var result protocol.Result
	err = conn.ExecuteSelectStreaming(sql, &result, func(row []protocol.FieldValue) error {
		return errors.Join(ctx.Err(), each(row[0].AsInt64(), row[1].AsString()))
	}, nil)
	return errors.Join(err, conn.Close())
}

func (m *mysql) productsRead(ctx context.Context) (int64, error) {
	sql := "SELECT COALESCE(SUM(count_fetch), 0) FROM performance_schema.table_io_waits_summary_by_table WHERE object_schema = '%s' AND object_name = 'products'"
	if m.isMariaDB() {
		sql = "SELECT COALESCE(SUM(rows_read), 0) FROM information_schema.table_statistics WHERE table_schema = '%s' AND table_name = 'products'"
	}

	rows, err := m.server.Query(ctx, "", fmt.Sprintf(sql, largeName))
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(rows[0][0], 10, 64)
}
