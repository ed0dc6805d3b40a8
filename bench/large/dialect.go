package large

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// dialect holds what differs between the databases.
type dialect struct {
	reader

	server interface {
		PID() int
		CreateDatabase(ctx context.Context, name string) error
	}

	table, query string   // for the config file
	toJSON       string   // makes a document of the query's row q
	finish       []string // after the tables are filled
	retype       string   // changes a column that the query reads, but no document
}

// reader opens sessions in the large database.
type reader interface {
	connect(ctx context.Context) (database.Session, error)
	// streamDocuments runs a query of ids and JSON texts, which are valid only during the call.
	streamDocuments(ctx context.Context, sql string, each func(id int64, body []byte)) error
	// productsRead returns how many rows of products the server has read so far.
	productsRead(ctx context.Context) (int64, error)
}

const query = "SELECT p.id, p.name, p.price, c.name AS category, (SELECT %s FROM variants v WHERE v.product_id = p.id) AS skus " +
	"FROM products p LEFT JOIN categories c ON c.id = p.category_id"

func newDialect(db database.Server) dialect {
	if p, ok := db.(*database.Postgres); ok {
		return dialect{
			reader: postgresReader{p.Server.URL(name)},
			server: p.Server,
			table:  "public.products",
			query:  fmt.Sprintf(query, "json_agg(v.sku ORDER BY v.id)"),
			toJSON: "row_to_json(q)::text",
			finish: []string{"ALTER TABLE variants REPLICA IDENTITY FULL", "VACUUM ANALYZE", "CHECKPOINT"},
			retype: "ALTER TABLE categories ALTER COLUMN name TYPE varchar(90)",
		}
	}

	m := mysqlReader{db.(*database.MySQL)}
	d := dialect{
		reader: m,
		server: m.Server,
		table:  name + ".products",
		query:  fmt.Sprintf(query, "JSON_ARRAYAGG(v.sku)"),
		toJSON: "JSON_OBJECT('id', id, 'name', name, 'price', price, 'category', category, 'skus', skus)",
		finish: []string{"ANALYZE TABLE categories, products, variants"},
		retype: "ALTER TABLE categories MODIFY name varchar(90) NOT NULL",
	}
	if m.isMariaDB() {
		d.finish = append(d.finish, "SET GLOBAL userstat = 1")
	}
	return d
}

// tablesSQL creates products with two variants each. Every third product is in category 1.
func tablesSQL(products int) []string {
	const insert = "INSERT INTO products SELECT n, CONCAT('Product number ', n), MOD(n, 1000) + 0.5, " +
		"CASE MOD(n, 3) WHEN 0 THEN 1 ELSE 2 + MOD(n, 97) END FROM "

	return slices.Concat(
		[]string{
			"CREATE TABLE categories (id bigint PRIMARY KEY, name varchar(100) NOT NULL)",
			"CREATE TABLE products (id bigint PRIMARY KEY, name varchar(100) NOT NULL, price numeric(10,2) NOT NULL, category_id bigint)",
			"CREATE TABLE variants (id bigint PRIMARY KEY, product_id bigint NOT NULL, sku varchar(40) NOT NULL)",
			insert + "(SELECT 1 AS n) numbers",
		},
		database.Doubling(insert+"(SELECT id + %d AS n FROM products WHERE id <= %d) numbers ORDER BY n", products),
		[]string{
			"INSERT INTO categories SELECT id, CONCAT('Category ', id) FROM products WHERE id <= 100",
			"INSERT INTO variants SELECT 2 * id - k, id, CONCAT('SKU-', 2 * id - k) " +
				"FROM products, (SELECT 0 AS k UNION ALL SELECT 1) two ORDER BY 1",
			"CREATE INDEX products_category ON products (category_id)",
			"CREATE INDEX variants_product ON variants (product_id)",
		},
	)
}

type postgresReader struct{ url string }

func (p postgresReader) connect(ctx context.Context) (database.Session, error) { return p.open(ctx) }

// open returns a session that plans like kafkasync's, so that CPU times are comparable.
func (p postgresReader) open(ctx context.Context) (database.PostgresSession, error) {
	s, err := database.ConnectPostgres(ctx, p.url)
	if err != nil {
		return s, err
	}

	if err := s.Exec(ctx, "SET jit = off; SET max_parallel_workers_per_gather = 0"); err != nil {
		return s, errors.Join(err, s.Close(ctx))
	}
	return s, nil
}

func (p postgresReader) streamDocuments(ctx context.Context, sql string, each func(int64, []byte)) error {
	s, err := p.open(ctx)
	if err != nil {
		return err
	}

	var id int64
	var body []byte
	rows, _ := s.Conn.Query(ctx, sql) // ForEachRow returns the error
	_, err = pgx.ForEachRow(rows, []any{&id, &body}, func() error {
		each(id, body)
		return nil
	})
	return errors.Join(err, s.Close(ctx))
}

// productsRead misses the rows of index-only scans, which Postgres counts only for each index.
func (p postgresReader) productsRead(ctx context.Context) (rows int64, err error) {
	// An idle session reports its statistics within 10 s.
	if err := wait.Sleep(ctx, 11*time.Second); err != nil {
		return 0, err
	}

	s, err := p.open(ctx)
	if err != nil {
		return 0, err
	}

	err = s.Scan(ctx, &rows, "SELECT idx_tup_fetch + seq_tup_read FROM pg_stat_user_tables WHERE relname = 'products'")
	return rows, errors.Join(err, s.Close(ctx))
}

type mysqlReader struct{ *database.MySQL }

func (m mysqlReader) isMariaDB() bool { return m.Server.Flavour() == "mariadb" }

func (m mysqlReader) connect(ctx context.Context) (database.Session, error) {
	return m.Connect(ctx, name)
}

func (m mysqlReader) streamDocuments(ctx context.Context, sql string, each func(int64, []byte)) error {
	return m.Stream(ctx, name, sql, func(row []mysql.FieldValue) { each(row[0].AsInt64(), row[1].AsString()) })
}

func (m mysqlReader) productsRead(ctx context.Context) (int64, error) {
	sql := "SELECT COALESCE(SUM(count_fetch), 0) FROM performance_schema.table_io_waits_summary_by_table " +
		"WHERE object_schema = '%s' AND object_name = 'products'"
	if m.isMariaDB() {
		sql = "SELECT COALESCE(SUM(rows_read), 0) FROM information_schema.table_statistics " +
			"WHERE table_schema = '%s' AND table_name = 'products'"
	}

	rows, err := m.Server.Query(ctx, "", fmt.Sprintf(sql, name))
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(rows[0][0], 10, 64)
}
