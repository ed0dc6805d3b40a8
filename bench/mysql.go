package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	protocol "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// mysql is a MySQL or MariaDB server with the benchmark's connection.
type mysql struct {
	mysqlSession
	server *devstack.MySQL
	labels databaseLabels
	thread string // the start of a query for a thread's OS ID; callers append the condition
}

func startMySQL(ctx context.Context, tls bool) (database, error) {
	return openMySQL(ctx, tls, devstack.StartMySQL, "innodb_redo_log_capacity", &mysql{
		labels: databaseLabels{server: "MySQL", pos: "3e11fa47-71ca-11e1-9e33-c80aa9429562:23"},
		thread: "SELECT thread_os_id FROM performance_schema.threads WHERE processlist_",
	})
}

func startMariaDB(ctx context.Context, tls bool) (database, error) {
	return openMySQL(ctx, tls, devstack.StartMariaDB, "innodb_log_file_size", &mysql{
		labels: databaseLabels{server: "MariaDB", pos: "0-1-100"},
		thread: "SELECT tid FROM information_schema.processlist WHERE ",
	})
}

func openMySQL(ctx context.Context, tls bool, start func(context.Context, devstack.MySQLConfig) (*devstack.MySQL, error), redoLogSizeSetting string, m *mysql) (database, error) {
	// Size the buffer pool for the whole table, and the redo log for all changes of a benchmark
	// round. Otherwise the server would still be flushing pages while its binlog is read.
	server, err := start(ctx, devstack.MySQLConfig{Settings: map[string]string{"innodb_buffer_pool_size": "1G", redoLogSizeSetting: "2G"}, TLS: certifiedHosts(tls)})
	if err != nil {
		return nil, err
	}
	m.server, m.labels.table = server, databaseName+".products"
	if err := m.open(ctx); err != nil {
		return nil, errors.Join(err, m.close(ctx))
	}
	return m, nil
}

func (m *mysql) open(ctx context.Context) (err error) {
	if err := m.server.CreateDatabase(ctx, databaseName); err != nil {
		return err
	}
	m.conn, err = m.server.Connect(ctx, databaseName)
	return err
}

func (m *mysql) close(ctx context.Context) error {
	return errors.Join(m.mysqlSession.close(ctx), m.server.Close())
}

func (m *mysql) labelsAndSampleHeaders() databaseLabels { return m.labels }

func (m *mysql) versionAndRowSize(ctx context.Context) (version string, width float64, err error) {
	if err := m.exec(ctx, "ANALYZE TABLE products"); err != nil {
		return "", 0, fmt.Errorf("measuring the table: %w", err)
	}
	rows, err := m.server.Query(ctx, databaseName,
		"SELECT @@version, avg_row_length FROM information_schema.tables WHERE table_schema = database() AND table_name = 'products'")
	if err != nil || len(rows) != 1 {
		return "", 0, fmt.Errorf("asking %s what it is: got %d rows, want 1: %w", m.labels.server, len(rows), err)
	}
	width, err = strconv.ParseFloat(rows[0][1], 64)
	return rows[0][0] + ", row images and metadata FULL, GTIDs, sync_binlog 0, a buffer pool and a redo log that hold a round", width, err
}

func (m *mysql) sourceConfig() string {
	return fmt.Sprintf("{%s: {url: %q}}", m.server.Flavour(), m.server.URL(""))
}

// createProductsTable creates and fills the same products table as the Postgres implementation.
func (m *mysql) createProductsTable(ctx context.Context, rows int) error {
	statements := []string{mysqlTable, fmt.Sprintf(mysqlProcedure, updateProductsSQL("WHERE id = i")), fmt.Sprintf(mysqlRows, "SELECT 1 n")}
	for n := 1; n < rows; n *= 2 { // each statement doubles the number of rows
		statements = append(statements, fmt.Sprintf(mysqlRows, fmt.Sprintf("SELECT id + %d n FROM products WHERE id <= %d", n, rows-n)))
	}
	for _, sql := range statements {
		if err := m.exec(ctx, sql); err != nil {
			return fmt.Errorf("creating table products: %w", err)
		}
	}
	return nil
}

const (
	mysqlTable = `
		CREATE TABLE products (
			id          BIGINT PRIMARY KEY,
			sku         VARCHAR(40) NOT NULL,
			name        VARCHAR(100) NOT NULL,
			description TEXT NOT NULL,
			brand       VARCHAR(40) NOT NULL,
			category    VARCHAR(40) NOT NULL,
			price       DECIMAL(10,2) NOT NULL,
			on_stock    BOOLEAN NOT NULL,
			featured    BOOLEAN NOT NULL,
			created_at  DATETIME(6) NOT NULL,
			updated_at  DATETIME(6) NOT NULL
		)`
	mysqlProcedure = `
		CREATE PROCEDURE one_by_one(n INT)
		BEGIN
			DECLARE i INT DEFAULT 1;
			WHILE i <= n DO
				%s;
				SET i = i + 1;
			END WHILE;
		END`
	// mysqlRows inserts products. It uses SHA2 because MySQL 9 has no MD5 function.
	mysqlRows = `
		INSERT INTO products
			SELECT n, CONCAT('SKU-', LPAD(n, 12, '0')), CONCAT('Product number ', n), LEFT(REPEAT(SHA2(n, 256), 6), 370),
			       CONCAT('Brand ', n %% 500), CONCAT('Category ', n %% 50), (n %% 100000) / 100.0, n %% 2 = 0, false, now(), now()
			FROM (%s) numbers`
)

func (m *mysql) scanAndDiscardRowIDs(ctx context.Context) error {
	conn, err := m.server.Connect(ctx, databaseName)
	if err != nil {
		return err
	}
	var all protocol.Result
	err = conn.ExecuteSelectStreaming("SELECT id FROM products", &all, func([]protocol.FieldValue) error { return ctx.Err() }, nil)
	return errors.Join(err, conn.Close())
}

func (m *mysql) connect(ctx context.Context) (session, error) {
	conn, err := m.server.Connect(ctx, databaseName)
	if err != nil {
		return nil, err
	}
	return mysqlSession{conn}, nil
}

// mysqlSession is a connection to MySQL or MariaDB.
type mysqlSession struct{ conn *client.Conn }

// exec runs statements. If ctx ends meanwhile, it closes the connection.
func (s mysqlSession) exec(ctx context.Context, sql string) error {
	// Closing the socket makes the running statement fail.
	stop := context.AfterFunc(ctx, func() { _ = s.conn.Conn.Conn.Close() })
	var failed error
	_, err := s.conn.ExecuteMultiple(sql, func(_ *protocol.Result, err error) { failed = errors.Join(failed, err) })
	err = errors.Join(err, failed)
	if !stop() {
		return errors.Join(context.Cause(ctx), err)
	}
	return err
}

func (s mysqlSession) close(context.Context) error {
	if s.conn == nil {
		return nil
	}
	err := s.conn.Close()
	if errors.Is(err, net.ErrClosed) { // exec closed the socket when its context ended
		return nil
	}
	return err
}

// vacuumOrRotateLog rotates the binlog.
func (m *mysql) vacuumOrRotateLog(ctx context.Context) error {
	if err := m.exec(ctx, "FLUSH BINARY LOGS"); err != nil {
		return fmt.Errorf("beginning a file of the log: %w", err)
	}
	return nil
}

func (m *mysql) commitDummyUpdate(ctx context.Context) error {
	if err := m.exec(ctx, updateOneProductSQL(1)); err != nil {
		return fmt.Errorf("marking the end: %w", err)
	}
	return nil
}

func (m *mysql) logEndPosition(ctx context.Context) (logPosition, error) {
	executed, err := m.server.ExecutedGTIDs(ctx)
	if err != nil {
		return 0, err
	}
	return m.parsePosition(executed)
}

// parsePosition returns the last number in a GTID or in a GTID set. The transactions of a single
// server are numbered in order.
func (m *mysql) parsePosition(position string) (logPosition, error) {
	if position == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(position[strings.LastIndexAny(position, ":-")+1:], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("reading the position %q: want a number at its end", position)
	}
	return logPosition(n), nil
}

// replicationSenderThreadID returns the binlog dump thread. There is only one, because only one
// node runs at a time.
func (m *mysql) replicationSenderThreadID(ctx context.Context, _ string) (tid int, err error) {
	rows, err := m.server.Query(ctx, "", m.thread+"command LIKE 'Binlog Dump%'")
	if err != nil || len(rows) == 0 {
		return 0, err
	}
	return strconv.Atoi(rows[0][0])
}

// endReplicationConns kills the binlog dump threads: the server notices a closed connection only
// when it next sends an event.
func (m *mysql) endReplicationConns(ctx context.Context) error {
	err := pollEvery(ctx, 20*time.Millisecond, func() (bool, error) {
		rows, err := m.server.Query(ctx, "", "SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'")
		for _, row := range rows {
			killErr := m.exec(ctx, "KILL "+row[0])
			if resp, ok := errors.AsType[*protocol.MyError](killErr); !ok || resp.Code != protocol.ER_NO_SUCH_THREAD {
				err = errors.Join(err, killErr)
			}
		}
		return len(rows) == 0, err
	})
	if err != nil {
		return fmt.Errorf("ending readers of the log: %w", err)
	}
	return nil
}

// tryAdvanceRestartPosition always returns true, because a node starts reading exactly at its
// checkpoint.
func (m *mysql) tryAdvanceRestartPosition(context.Context, logPosition) (bool, error) {
	return true, nil
}

// discardOldLog purges all binlog files except the current one. vacuumOrRotateLog started the
// current file.
func (m *mysql) discardOldLog(ctx context.Context) error {
	if err := m.exec(ctx, "PURGE BINARY LOGS BEFORE now()"); err != nil {
		return fmt.Errorf("removing files of the log: %w", err)
	}
	return nil
}

// removePipeline does nothing, because the server keeps nothing for a pipeline.
func (m *mysql) removePipeline(context.Context, string) error { return nil }
