package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
)

// sqlTimeout limits a statement. A member that is cut off from its cluster never answers a commit.
const sqlTimeout = 15 * time.Second

// sqlConn is a connection to any of the databases.
type sqlConn interface {
	// run runs one statement. It returns the rows as text, and the number of changed rows.
	run(ctx context.Context, sql string) (rows [][]string, changed int64, err error)
	close(ctx context.Context)
}

type postgresConn struct{ conn *pgconn.PgConn }

func dialPostgres(ctx context.Context, h *lanHost) (sqlConn, error) {
	conn, err := pgconn.Connect(ctx, "postgres://postgres@"+h.ip+":5432/postgres?sslmode=disable&connect_timeout=5")
	return postgresConn{conn}, err
}

func (c postgresConn) run(ctx context.Context, sql string) (rows [][]string, changed int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, sqlTimeout)
	defer cancel()
	result := c.conn.ExecParams(ctx, sql, nil, nil, nil, nil).Read()
	for _, values := range result.Rows {
		var row []string
		for _, value := range values {
			row = append(row, string(value))
		}
		rows = append(rows, row)
	}
	return rows, result.CommandTag.RowsAffected(), result.Err
}

func (c postgresConn) close(ctx context.Context) { _ = c.conn.Close(ctx) } // best effort

type mysqlConn struct{ conn *client.Conn }

func dialMySQL(ctx context.Context, h *lanHost) (sqlConn, error) {
	setTimeout := func(c *client.Conn) error {
		c.ReadTimeout = sqlTimeout
		return nil
	}
	conn, err := client.ConnectWithContext(ctx, h.ip+":3306", "admin", "secret", "", 5*time.Second, setTimeout)
	return mysqlConn{conn}, err
}

func (c mysqlConn) run(_ context.Context, sql string) (rows [][]string, changed int64, err error) {
	result, err := c.conn.Execute(sql)
	if err != nil {
		return nil, 0, err
	}
	defer result.Close()

	for i := 0; result.Resultset != nil && i < result.RowNumber(); i++ {
		row := make([]string, result.ColumnNumber())
		for j := range row {
			text, err := result.GetString(i, j)
			if err != nil {
				return nil, 0, err
			}
			row[j] = string([]byte(text)) // text points into a buffer that Close recycles
		}
		rows = append(rows, row)
	}
	return rows, int64(result.AffectedRows), nil
}

func (c mysqlConn) close(context.Context) { _ = c.conn.Close() } // best effort

// shopTx is a transaction of a shopLoad.
type shopTx struct {
	began time.Time
	did   []change // a change's topic is the name of its table
}

// shopLoad writes to whichever member accepts writes. Transaction n inserts row n into the tables
// ledger and items, and updates and deletes older items. No row gets the same operation twice, so a
// message identifies its transaction, although positions differ between members.
type shopLoad struct {
	connect func(ctx context.Context) (sqlConn, error)

	mu        sync.Mutex
	txs       []shopTx // by ID; all that reached their COMMIT
	committed int      // the ID of the last one whose COMMIT succeeded
	failed    error    // the last error
}

// start writes ten transactions a second until stop is called. Failures are expected.
func (l *shopLoad) start(ctx context.Context, rng *rand.Rand) (stop func()) {
	stopped := make(chan struct{})
	var wait sync.WaitGroup
	wait.Go(func() {
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for {
			err := l.session(ctx, rng, tick.C, stopped)
			l.mu.Lock()
			l.failed = err
			l.mu.Unlock()
			select {
			case <-time.After(300 * time.Millisecond):
			case <-stopped:
				return
			}
		}
	})
	return sync.OnceFunc(func() {
		close(stopped)
		wait.Wait()
	})
}

// session writes up to 20 transactions on one connection.
func (l *shopLoad) session(ctx context.Context, rng *rand.Rand, tick <-chan time.Time, stopped <-chan struct{}) error {
	conn, err := l.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.close(ctx)

	for range 20 {
		select {
		case <-tick:
		case <-stopped:
			return nil
		}
		if err := l.transact(ctx, conn, rng); err != nil {
			return err
		}
	}
	return nil
}

func (l *shopLoad) transact(ctx context.Context, conn sqlConn, rng *rand.Rand) error {
	id := len(l.all())
	tx := shopTx{began: time.Now()}
	if _, _, err := conn.run(ctx, "BEGIN"); err != nil {
		return err
	}

	for _, step := range []struct {
		table, sql string
		op         kafkasync.Op
		row        int
	}{
		{"ledger", "INSERT INTO shop.ledger (id) VALUES (%d)", kafkasync.Created, id},
		{"items", "INSERT INTO shop.items (id, n) VALUES (%d, 0)", kafkasync.Created, id},
		{"items", "UPDATE shop.items SET n = 1 WHERE id = %d AND n = 0", kafkasync.Updated, id - 1 - rng.IntN(100)},
		{"items", "DELETE FROM shop.items WHERE id = %d", kafkasync.Deleted, id - 50 - rng.IntN(100)},
	} {
		_, changed, err := conn.run(ctx, fmt.Sprintf(step.sql, step.row))
		if err != nil {
			return err
		}
		if changed > 0 {
			tx.did = append(tx.did, change{step.table, strconv.Itoa(step.row), step.op})
		}
	}

	l.mu.Lock()
	l.txs = append(l.txs, tx) // before COMMIT, whose answer may be lost
	l.mu.Unlock()
	if _, _, err := conn.run(ctx, "COMMIT"); err != nil {
		return errors.Join(fmt.Errorf("committing transaction %d", id), err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.committed = id
	return nil
}

func (l *shopLoad) all() []shopTx {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.txs
}

// progress returns the ID of the last acknowledged transaction, and the last error.
func (l *shopLoad) progress() (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.committed, l.failed
}
