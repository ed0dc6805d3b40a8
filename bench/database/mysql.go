package database

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// mysqlSession is a connection to MySQL or MariaDB.
type mysqlSession struct{ conn *client.Conn }

// Exec closes the connection if ctx ends meanwhile.
func (s mysqlSession) Exec(ctx context.Context, texts ...string) error {
	// Closing the socket makes the running statement fail.
	defer context.AfterFunc(ctx, func() { _ = s.conn.Conn.Conn.Close() })()

	for _, sql := range texts {
		var failed error
		_, err := s.conn.ExecuteMultiple(sql, func(_ *mysql.Result, err error) { failed = errors.Join(failed, err) })
		if err := errors.Join(context.Cause(ctx), err, failed); err != nil {
			return execError(sql, err)
		}
	}
	return nil
}

func (s mysqlSession) Close(context.Context) error {
	err := s.conn.Close()
	if errors.Is(err, net.ErrClosed) { // Exec closed the socket when its context ended
		return nil
	}
	return err
}

// MySQL is the Server of MySQL and MariaDB.
type MySQL struct {
	Session

	Server *devstack.MySQL

	labels Labels
	thread string // the start of a query for a thread's OS ID; callers append the condition
}

func startMySQL(ctx context.Context, tls bool) (Server, error) {
	return startMySQLWith(ctx, mysqlConfig(tls, "innodb_redo_log_capacity"))
}

// StartWithUnloggedCascades starts "mysql" or "mariadb" so that its binlog lacks what foreign keys
// do to their children.
func StartWithUnloggedCascades(ctx context.Context, kind string, tls bool) (Server, error) {
	if kind == "mariadb" {
		return startMariaDB(ctx, tls)
	}

	cfg := mysqlConfig(tls, "innodb_redo_log_capacity")
	cfg.Settings["loose_innodb_native_foreign_keys"] = "ON"
	return startMySQLWith(ctx, cfg)
}

func startMySQLWith(ctx context.Context, cfg devstack.MySQLConfig) (Server, error) {
	m := &MySQL{
		labels: Labels{Server: "MySQL", Schema: Name + ".", Pos: "3e11fa47-71ca-11e1-9e33-c80aa9429562:23"},
		thread: "SELECT thread_os_id FROM performance_schema.threads WHERE processlist_",
	}
	return m.start(ctx, devstack.StartMySQL, cfg)
}

func startMariaDB(ctx context.Context, tls bool) (Server, error) {
	m := &MySQL{
		labels: Labels{Server: "MariaDB", Schema: Name + ".", Pos: "0-1-100"},
		thread: "SELECT tid FROM information_schema.processlist WHERE ",
	}
	return m.start(ctx, devstack.StartMariaDB, mysqlConfig(tls, "innodb_log_file_size"))
}

// mysqlConfig sizes the buffer pool for the whole table, and the redo log for all changes of a
// round. Otherwise the server would still be flushing pages while its binlog is read.
func mysqlConfig(tls bool, redoLogSetting string) devstack.MySQLConfig {
	return devstack.MySQLConfig{
		Settings: map[string]string{"innodb_buffer_pool_size": "1G", redoLogSetting: "2G"},
		TLS:      certifiedHosts(tls),
	}
}

func (m *MySQL) start(
	ctx context.Context, start func(context.Context, devstack.MySQLConfig) (*devstack.MySQL, error), cfg devstack.MySQLConfig,
) (_ Server, err error) {
	if m.Server, err = start(ctx, cfg); err != nil {
		return nil, err
	}

	if err = m.Server.CreateDatabase(ctx, Name); err == nil {
		m.Session, err = m.Connect(ctx, Name)
	}
	if err != nil {
		return nil, errors.Join(err, m.Server.Close())
	}
	return m, nil
}

// Close stops the server.
func (m *MySQL) Close(ctx context.Context) error {
	return errors.Join(m.Session.Close(ctx), m.Server.Close())
}

// Labels implements Server.
func (m *MySQL) Labels() Labels { return m.labels }

// Describe implements Server.
func (m *MySQL) Describe(ctx context.Context) (version string, rowBytes float64, err error) {
	if err := m.Exec(ctx, "ANALYZE TABLE products"); err != nil {
		return "", 0, err
	}

	rows, err := m.Server.Query(ctx, Name,
		"SELECT @@version, avg_row_length FROM information_schema.tables WHERE table_schema = database() AND table_name = 'products'")
	if err != nil || len(rows) != 1 {
		return "", 0, fmt.Errorf("asking %s what it is: got %d rows, want 1: %w", m.labels.Server, len(rows), err)
	}

	version = rows[0][0] + ", row images and metadata FULL, GTIDs, sync_binlog 0, a buffer pool and a redo log that hold a round"
	rowBytes, err = strconv.ParseFloat(rows[0][1], 64)
	return version, rowBytes, err
}

// Source is the same for all databases, because they share the binlog.
func (m *MySQL) Source(string) program.Keys {
	return program.Keys{m.Server.Flavour(): program.Keys{"url": m.Server.URL("")}}
}

// DebeziumConfig implements Server.
func (m *MySQL) DebeziumConfig() string {
	host, port, _ := net.SplitHostPort(m.Server.Addr())
	return fmt.Sprintf(`
connector.class=io.debezium.connector.mysql.MySqlConnector
database.hostname=%s
database.port=%s
database.user=root
database.server.id=4711
schema.history.internal=io.debezium.storage.file.history.FileSchemaHistory
schema.history.internal.file.filename=history
`, host, port)
}

// Connect implements Server.
func (m *MySQL) Connect(ctx context.Context, database string) (Session, error) {
	conn, err := m.Server.Connect(ctx, database)
	return mysqlSession{conn}, err
}

// Stream runs a query on a new connection, and calls each with one row after the other.
func (m *MySQL) Stream(ctx context.Context, database, sql string, each func(row []mysql.FieldValue)) error {
	conn, err := m.Server.Connect(ctx, database)
	if err != nil {
		return err
	}

	err = conn.ExecuteSelectStreaming(sql, &mysql.Result{}, func(row []mysql.FieldValue) error {
		each(row)
		return ctx.Err()
	}, nil)
	return errors.Join(err, conn.Close())
}

// CreateProducts implements Server.
func (m *MySQL) CreateProducts(ctx context.Context, rows int) error {
	first := []string{mysqlTable, mysqlProcedure, mysqlRows + "(SELECT 1 n) numbers"}
	rest := Doubling(strings.ReplaceAll(mysqlRows, "%", "%%")+"(SELECT id + %d n FROM products WHERE id <= %d) numbers", rows)
	return m.Exec(ctx, append(first, rest...)...)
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
				` + UpdateProducts + ` WHERE id = i;
				SET i = i + 1;
			END WHILE;
		END`
	// mysqlRows inserts a product for each n. It uses SHA2 because MySQL 9 has no MD5 function.
	mysqlRows = `
		INSERT INTO products
			SELECT n, CONCAT('SKU-', LPAD(n, 12, '0')), CONCAT('Product number ', n), LEFT(REPEAT(SHA2(n, 256), 6), 370),
			       CONCAT('Brand ', n % 500), CONCAT('Category ', n % 50), (n % 100000) / 100.0, n % 2 = 0, false, now(), now()
			FROM `
)

// ScanIDs implements Server.
func (m *MySQL) ScanIDs(ctx context.Context) error {
	return m.Stream(ctx, Name, "SELECT id FROM products", func([]mysql.FieldValue) {})
}

// CommitDummyUpdate implements Server.
func (m *MySQL) CommitDummyUpdate(ctx context.Context) error { return m.Exec(ctx, UpdateProduct(1)) }

// VacuumOrRotateLog rotates the binlog.
func (m *MySQL) VacuumOrRotateLog(ctx context.Context) error { return m.Exec(ctx, "FLUSH BINARY LOGS") }

// LogEnd implements Server.
func (m *MySQL) LogEnd(ctx context.Context) (Position, error) {
	executed, err := m.Server.ExecutedGTIDs(ctx)
	if err != nil {
		return 0, err
	}
	return m.ParsePosition(executed)
}

// ParsePosition returns the last number in a GTID or in a GTID set. The transactions of a single
// server are numbered in order.
func (m *MySQL) ParsePosition(position string) (Position, error) {
	if position == "" {
		return 0, nil
	}

	n, err := strconv.ParseUint(position[strings.LastIndexAny(position, ":-")+1:], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("reading the position %q: want a number at its end", position)
	}
	return Position(n), nil
}

// DiscardOldLog purges all binlog files except the current one, which VacuumOrRotateLog began.
func (m *MySQL) DiscardOldLog(ctx context.Context) error {
	return m.Exec(ctx, "PURGE BINARY LOGS BEFORE now()")
}

// Sender returns the binlog dump thread. There is only one, because only one node runs at a time.
func (m *MySQL) Sender(ctx context.Context, _ string) (tid int, err error) {
	rows, err := m.Server.Query(ctx, "", m.thread+"command LIKE 'Binlog Dump%'")
	if err != nil || len(rows) == 0 {
		return 0, err
	}
	return strconv.Atoi(rows[0][0])
}

// EndSenders kills the binlog dump threads: the server notices a closed connection only when it
// next sends an event.
func (m *MySQL) EndSenders(ctx context.Context) error {
	return poll.Every(ctx, 20*time.Millisecond, func() (bool, error) {
		rows, err := m.Server.Query(ctx, "", "SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'")
		for _, row := range rows {
			killErr := m.Exec(ctx, "KILL "+row[0])
			if resp, ok := errors.AsType[*mysql.MyError](killErr); !ok || resp.Code != mysql.ER_NO_SUCH_THREAD {
				err = errors.Join(err, killErr)
			}
		}
		return len(rows) == 0, err
	})
}

// AdvanceRestartPosition always returns true, because a node starts reading exactly at its
// checkpoint.
func (m *MySQL) AdvanceRestartPosition(context.Context, string, Position) (bool, error) {
	return true, nil
}

// RemovePipeline does nothing, because the server keeps nothing for a pipeline.
func (m *MySQL) RemovePipeline(context.Context, string) error { return nil }
