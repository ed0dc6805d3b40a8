package demo

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// One in every inStockEvery generated products is in stock.
const inStockEvery = 200

// database is the server with the tables that the demo changes: products, categories and variants
// in the database shop.
type database interface {
	info() dbInfo

	// execChange runs a statement that inserts or updates products, as one transaction. It queries
	// the table to find out which rows have changed.
	execChange(ctx context.Context, sql string) (*change, error)
	// query runs a statement, and returns its rows as text. NULL is "".
	query(ctx context.Context, sql string) ([][]string, error)

	// publishedPosition returns the WAL or binlog position up to which the pipeline has
	// published everything. position is the pipeline's checkpoint.
	publishedPosition(ctx context.Context, position string) (uint64, error)

	close() error
}

// dbInfo describes a database, for the output and for the nodes' config file.
type dbInfo struct {
	version, addr string
	source        []string // the config file's lines under the key "source"
	schema        string   // the tables' schema in the config file
	skus          string   // the aggregate that collects v.sku into a JSON array
	shell         string   // the command that opens a client
}

// databaseKind describes a database system: Postgres, MySQL or MariaDB.
type databaseKind struct {
	name      string
	component devstack.Component
	prompt    string // the prompt of its client

	parsePosition func(pos string) (uint64, error)
	start         func(ctx context.Context, rows int) (database, error)
	seconds       bool // its binlog has commit times in whole seconds
}

func databaseKindByName(source string) (databaseKind, error) {
	switch source {
	case "", "postgres":
		return databaseKind{
			name:          "Postgres",
			component:     devstack.ComponentPostgres,
			prompt:        "shop=#",
			parsePosition: parseLSN,
			start:         startPostgres,
		}, nil
	case "mysql":
		return databaseKind{
			name:          "MySQL",
			component:     devstack.ComponentMySQL,
			prompt:        "mysql>",
			parsePosition: parseGTIDNumber,
			start:         newMySQLStartFunc(devstack.StartMySQL),
		}, nil
	case "mariadb":
		return databaseKind{
			name:          "MariaDB",
			component:     devstack.ComponentMariaDB,
			prompt:        "MariaDB [shop]>",
			parsePosition: parseGTIDNumber,
			start:         newMySQLStartFunc(devstack.StartMariaDB),
			seconds:       true,
		}, nil
	}
	return databaseKind{}, fmt.Errorf("starting the demo: unknown source %q: expected postgres, mysql or mariadb", source)
}

// change is one transaction of the application.
type change struct {
	tag  string          // the client's response, such as "UPDATE 1000"
	rows map[string]bool // the changed rows, as Kafka message values such as {"id":7}

	// the end positions of the WAL or binlog before and after the transaction
	from, to uint64
}
