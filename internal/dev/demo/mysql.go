package demo

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/client"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// mysql is a MySQL or MariaDB server with the application's connection.
type mysql struct {
	server  *devstack.MySQL
	app     *client.Conn
	version string
	shell   []string
}

// mysqlStarter is devstack.StartMySQL or devstack.StartMariaDB.
type mysqlStarter func(context.Context, devstack.MySQLConfig) (*devstack.MySQL, error)

func newMySQLStartFunc(start mysqlStarter) func(context.Context, int) (database, error) {
	return func(ctx context.Context, rows int) (database, error) {
		server, err := start(ctx, devstack.MySQLConfig{})
		if err != nil {
			return nil, err
		}

		m := &mysql{server: server}
		if err := m.createShopDatabase(ctx, rows); err != nil {
			return nil, errors.Join(err, m.close())
		}
		return m, nil
	}
}

func (m *mysql) createShopDatabase(ctx context.Context, rows int) (err error) {
	if err := m.server.CreateDatabase(ctx, "shop"); err != nil {
		return err
	}
	if m.shell, err = m.server.ClientCommandLine("shop"); err != nil {
		return err
	}

	err = m.server.Exec(ctx, "shop", fmt.Sprintf(`
		CREATE TABLE products (
			id          BIGINT AUTO_INCREMENT PRIMARY KEY,
			name        VARCHAR(100) NOT NULL,
			price       DECIMAL(12, 4) NOT NULL DEFAULT 10,
			on_stock    BOOLEAN NOT NULL DEFAULT FALSE,
			featured    BOOLEAN NOT NULL DEFAULT FALSE,
			category_id BIGINT
		);
		INSERT INTO products (id, name, on_stock, category_id) %s;
		%s
		ANALYZE TABLE products, categories, variants`, buildProductRowsQuery(rows), joinedTablesSQL))
	if err != nil {
		return fmt.Errorf("creating the tables: %w", err)
	}

	if m.app, err = m.server.Connect(ctx, "shop"); err != nil {
		return err
	}
	m.version, _, _ = strings.Cut(strings.TrimPrefix(m.app.GetServerVersion(), "5.5.5-"), "-")
	return nil
}

// buildProductRowsQuery returns a query that generates the given number of product rows. It avoids
// a recursive CTE, because the server limits recursion depth.
func buildProductRowsQuery(rows int) string {
	digit := "(SELECT 0 d UNION ALL SELECT 1 UNION ALL SELECT 2 UNION ALL SELECT 3 UNION ALL SELECT 4 UNION ALL SELECT 5" +
		" UNION ALL SELECT 6 UNION ALL SELECT 7 UNION ALL SELECT 8 UNION ALL SELECT 9)"

	terms := []string{"1"}
	var tables []string
	for i, power := 0, 1; power < rows; i++ {
		terms = append(terms, fmt.Sprintf("d%d.d * %d", i, power))
		tables = append(tables, fmt.Sprintf("%s d%d", digit, i))
		power *= 10
	}

	const query = "SELECT n, CONCAT('product ', n), n %% %d = 0, n %% %d + 1 " +
		"FROM (SELECT %s AS n FROM %s) numbers WHERE n <= %d ORDER BY n"
	return fmt.Sprintf(query, inStockEvery, categories, strings.Join(terms, " + "), strings.Join(tables, ", "), rows)
}

func (m *mysql) close() error {
	if m.app == nil {
		return m.server.Close()
	}
	return errors.Join(m.app.Close(), m.server.Close())
}

func (m *mysql) info() dbInfo {
	skus := "JSON_ARRAYAGG(v.sku ORDER BY v.sku)"
	if m.server.Flavour() == "mysql" { // its JSON_ARRAYAGG accepts no ORDER BY
		skus = "CAST(CONCAT('[', GROUP_CONCAT(JSON_QUOTE(v.sku) ORDER BY v.sku), ']') AS JSON)"
	}

	return dbInfo{
		version: m.version,
		addr:    m.server.Addr(),
		source:  []string{m.server.Flavour() + ":", "  url: " + strconv.Quote(m.server.URL(""))},
		schema:  "shop",
		skus:    skus,
		shell:   strings.Join(m.shell, " "),
	}
}

// execChange runs a statement in a transaction, and returns which rows it changed. It finds them by
// comparing the table before and after the statement, because MySQL has nothing like Postgres's
// xmin column to select the rows that a transaction wrote.
func (m *mysql) execChange(ctx context.Context, sql string) (_ *change, err error) {
	stop := context.AfterFunc(ctx, func() { _ = m.app.Close() }) // makes the current statement fail
	defer stop()

	c := &change{rows: map[string]bool{}}
	defer func() {
		if err != nil {
			err = fmt.Errorf("running %s: %w", sql, err)
		}
	}()

	if c.from, err = m.nextTransactionNumber(ctx); err != nil {
		return nil, err
	}
	if err := m.app.Begin(); err != nil {
		return nil, err
	}

	before, err := m.readProducts(ctx)
	if err != nil {
		return nil, err
	}
	result, err := m.app.Execute(sql)
	if err != nil {
		return nil, err
	}
	after, err := m.readProducts(ctx)
	if err != nil {
		return nil, err
	}

	for id, row := range after {
		if before[id] != row {
			c.rows[fmt.Sprintf(`{"id":%s}`, id)] = true
		}
	}
	if uint64(len(c.rows)) != result.AffectedRows {
		return nil, fmt.Errorf("the demo found %d changed rows, but the database reported %d affected rows", len(c.rows), result.AffectedRows)
	}

	if err := m.app.Commit(); err != nil {
		return nil, err
	}
	c.tag = fmt.Sprintf("Query OK, %d rows affected", result.AffectedRows)
	c.to, err = m.nextTransactionNumber(ctx)
	return c, err
}

func (m *mysql) query(_ context.Context, sql string) ([][]string, error) {
	result, err := m.app.Execute(sql)
	if err != nil || !result.HasResultset() {
		return nil, err
	}

	rows := make([][]string, result.RowNumber())
	for i := range rows {
		rows[i] = make([]string, result.ColumnNumber())
		for column := range rows[i] {
			if rows[i][column], err = result.GetString(i, column); err != nil {
				return nil, err
			}
		}
	}
	return rows, nil
}

// readProducts returns all rows as text, by id.
func (m *mysql) readProducts(ctx context.Context) (map[string]string, error) {
	rows, err := m.query(ctx, "SELECT id, CONCAT_WS(',', name, price, on_stock, featured) FROM products")
	byID := make(map[string]string, len(rows))
	for _, row := range rows {
		byID[row[0]] = row[1]
	}
	return byID, err
}

// nextTransactionNumber returns the GTID sequence number that the next transaction will get.
func (m *mysql) nextTransactionNumber(ctx context.Context) (uint64, error) {
	executed, err := m.server.ExecutedGTIDs(ctx)
	if err != nil {
		return 0, err
	}
	n, err := parseGTIDNumber(executed)
	return n + 1, err
}

// publishedPosition returns the transaction number of the checkpoint's GTID, plus one. It
// relies on the checkpoint because MySQL and MariaDB, unlike Postgres, do not track how far a
// replication client has read.
func (m *mysql) publishedPosition(_ context.Context, checkpoint string) (uint64, error) {
	n, err := parseGTIDNumber(checkpoint)
	return n + 1, err
}

// parseGTIDNumber returns the last number in a GTID or in a GTID set. The transactions of a single
// server are numbered in order.
func parseGTIDNumber(text string) (uint64, error) {
	n, err := strconv.ParseUint(text[strings.LastIndexAny(text, ":-")+1:], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("reading the GTID %q: it does not end with a transaction number", text)
	}
	return n, nil
}
