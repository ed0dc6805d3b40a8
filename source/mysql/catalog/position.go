package catalog

import (
	"context"
	"errors"
	"maps"
	"reflect"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// maxReadAttempts limits how often ReadAtPosition starts again because DDL has intervened.
const maxReadAttempts = 5

// ReadAtPosition returns the columns and unique indexes of tables, and a position of the binlog at
// which the tables had them. It leaves out a table that the user does not see, that is locked, or
// that keeps changing.
//
// The server sends DDL to its readers before the catalog shows it. awaitDDL makes sure that the
// result includes the statements that were read, at the cost of a query for each table.
func (cl *Client) ReadAtPosition(ctx context.Context, tables []string, awaitDDL bool) (map[string]*Table, binlog.Position, error) {
	c, err := cl.connectWithLockTimeout(ctx)
	if err != nil {
		return nil, binlog.Position{}, err
	}
	defer c.Close()

	if awaitDDL {
		if tables, err = withoutLockedTables(ctx, c, tables); err != nil {
			return nil, binlog.Position{}, err
		}
	}

	return readUntilStable(ctx, c, tables)
}

// ReadBeforePosition is like ReadAtPosition with awaitDDL, but reads each table only once. The
// result holds at the position only for the tables that no unread statement up to there changes.
func (cl *Client) ReadBeforePosition(ctx context.Context, tables []string) (map[string]*Table, binlog.Position, error) {
	c, err := cl.connectWithLockTimeout(ctx)
	if err != nil {
		return nil, binlog.Position{}, err
	}
	defer c.Close()

	if tables, err = withoutLockedTables(ctx, c, tables); err != nil {
		return nil, binlog.Position{}, err
	}
	found, err := readTables(ctx, c, tables)
	if err != nil {
		return nil, binlog.Position{}, err
	}

	end, err := c.EndOfBinlog(ctx)
	return found, end, err
}

// AwaitDDL makes sure that the catalog shows the statements on a name that were read. It returns
// false if the name stays locked.
func (cl *Client) AwaitDDL(ctx context.Context, name string) (bool, error) {
	c, err := cl.connectWithLockTimeout(ctx)
	if err != nil {
		return false, err
	}
	defer c.Close()

	unlocked, err := withoutLockedTables(ctx, c, []string{name})
	return len(unlocked) > 0, err
}

func (cl *Client) connectWithLockTimeout(ctx context.Context) (*server.Session, error) {
	c, err := cl.Server.Connect(ctx)
	if err != nil {
		return nil, err
	}

	if err := c.Exec(ctx, "reading the definitions of tables", "SET lock_wait_timeout = 1"); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// readUntilStable reads the tables until the binlog has stood still during one reading, or until
// two readings agree. The position between those two is then theirs.
func readUntilStable(ctx context.Context, c *server.Session, tables []string) (map[string]*Table, binlog.Position, error) {
	var earlier map[string]*Table
	before, err := c.CurrentPosition(ctx)
	if err != nil {
		return nil, before, err
	}

	for attempt := 1; ; attempt++ {
		found, err := readTables(ctx, c, tables)
		if err != nil {
			return nil, before, err
		}

		after, err := c.CurrentPosition(ctx)
		switch {
		case err != nil:
			return nil, before, err
		case before.HasReached(after), reflect.DeepEqual(found, earlier):
			return found, before, nil
		case attempt == maxReadAttempts:
			maps.DeleteFunc(found, func(name string, t *Table) bool { return !reflect.DeepEqual(t, earlier[name]) })
			return found, before, nil
		}

		earlier, before = found, after
	}
}

func readTables(ctx context.Context, c *server.Session, tables []string) (map[string]*Table, error) {
	PrefetchDescribe(ctx, c, tables)

	found := map[string]*Table{}
	for _, name := range tables {
		t, err := findWithUniqueIndexes(ctx, c, name)
		switch {
		case server.HasErrorCode(err, mysql.ER_LOCK_WAIT_TIMEOUT):
		case err != nil:
			return nil, err
		case t != nil:
			found[name] = t
		}
	}

	return found, nil
}

// withoutLockedTables waits for the DDL that is being committed on some tables. SHOW CREATE TABLE
// waits only for an exclusive lock that has been granted, and so never queues behind a migration.
func withoutLockedTables(ctx context.Context, c *server.Session, tables []string) ([]string, error) {
	show := func(table string) []string {
		return []string{"SHOW CREATE TABLE " + server.QuoteTable(source.SplitName(table))}
	}
	c.Prefetch(ctx, tables, show)

	var unlocked []string
	for _, table := range tables {
		_, err := c.QueryStrings(ctx, readingDefinition+table, show(table)[0])
		switch {
		case server.HasErrorCode(err, mysql.ER_LOCK_WAIT_TIMEOUT):
		case err != nil && !errors.As(err, new(*mysql.MyError)):
			return nil, err
		default:
			unlocked = append(unlocked, table)
		}
	}

	return unlocked, nil
}
