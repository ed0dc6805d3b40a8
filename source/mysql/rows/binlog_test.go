package rows

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/source"
)

// binlogDB is a database on a real server, whose binlog is read with go-mysql alone.
type binlogDB struct {
	server   *devstack.MySQL
	database string
	from     mysql.Position
}

// onBothServers runs a test on both servers.
func onBothServers(t *testing.T, test func(t *testing.T, r *binlogDB)) {
	t.Helper()
	for flavour, server := range map[string]func(testing.TB) *devstack.MySQL{
		"mysql":   devtest.MySQL,
		"mariadb": devtest.MariaDB,
	} {
		t.Run(flavour, func(t *testing.T) { test(t, newBinlogDB(t, server(t))) })
	}
}

func newBinlogDB(t testing.TB, server *devstack.MySQL) *binlogDB {
	t.Helper()
	r := &binlogDB{server: server, database: devtest.DatabaseOnMySQL(t, server)}
	r.from = r.end(t)
	return r
}

func (d *binlogDB) mariaDB() bool { return d.server.Flavour() == "mariadb" }

// end returns the current end of the binlog.
func (d *binlogDB) end(t testing.TB) mysql.Position {
	t.Helper()
	sql := "SHOW BINARY LOG STATUS"
	if d.mariaDB() {
		sql = "SHOW BINLOG STATUS"
	}

	row := d.query(t, sql)[0]
	at, err := strconv.ParseUint(row[1], 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	return mysql.Position{Name: row[0], Pos: uint32(at)}
}

func (d *binlogDB) run(t testing.TB, sql string) {
	t.Helper()
	if err := d.server.Exec(t.Context(), d.database, sql); err != nil {
		t.Fatalf("%.200s: %v", sql, err)
	}
}

func (d *binlogDB) query(t testing.TB, sql string) [][]string {
	t.Helper()
	rows, err := d.server.Query(t.Context(), d.database, sql)
	if err != nil {
		t.Fatalf("%.200s: %v", sql, err)
	}
	return rows
}

// mappedRows is a rows event with its table map.
type mappedRows struct {
	table *replication.TableMapEvent
	kind  replication.EventType
	body  []byte
}

// events returns the database's rows events since the last call.
func (d *binlogDB) events(t testing.TB) (found []mappedRows) {
	t.Helper()
	d.readBinlog(t, func(e *replication.BinlogEvent) {
		if m, ok := e.Event.(*replication.TableMapEvent); ok {
			if err := FixCompressedColumnMeta(m, bodyOf(e)); err != nil {
				t.Fatal(err)
			}
		}
		if rows, ok := e.Event.(*replication.RowsEvent); ok && string(rows.Table.Schema) == d.database {
			found = append(found, mappedRows{rows.Table, e.Header.EventType, bodyOf(e)})
		}
	})
	return found
}

// readBinlog reads the binlog from where the last call ended.
func (d *binlogDB) readBinlog(t testing.TB, each func(*replication.BinlogEvent)) {
	t.Helper()
	to := d.end(t)
	host, port, err := net.SplitHostPort(d.server.Addr())
	if err != nil {
		t.Fatal(err)
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		t.Fatal(err)
	}

	syncer := replication.NewBinlogSyncer(replication.BinlogSyncerConfig{
		ServerID: 4_000_000_000, Flavor: d.server.Flavour(), Host: host, Port: uint16(number), User: "root",
		Logger: slog.New(slog.DiscardHandler), DisableRetrySync: true, VerifyChecksum: true, EventCacheCount: 1,
		// Does not decode the rows.
		RowsEventDecodeFunc: func(e *replication.RowsEvent, data []byte) error {
			_, err := e.DecodeHeader(data)
			return err
		},
	})
	defer syncer.Close()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	stream, err := syncer.StartSync(d.from)
	if err != nil {
		t.Fatal(err)
	}

	for {
		e, err := stream.GetEvent(ctx)
		if err != nil {
			t.Fatalf("reading the log to %s: %v", to, err)
		}

		each(e)
		if e.Header.LogPos >= to.Pos && e.Header.EventType != replication.FORMAT_DESCRIPTION_EVENT {
			d.from = to
			return
		}
	}
}

// bodyOf is what follows the header, without the checksum.
func bodyOf(e *replication.BinlogEvent) []byte {
	return bytes.Clone(e.RawData[replication.EventHeaderSize : len(e.RawData)-replication.BinlogChecksumLength])
}

// layout returns the layout of an event's rows, for all columns or those that are named.
func (d *binlogDB) layout(t testing.TB, e mappedRows, columns ...string) *Layout {
	t.Helper()
	l, err := d.tryLayout(t, e, columns...)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func (d *binlogDB) tryLayout(t testing.TB, e mappedRows, columns ...string) (*Layout, error) {
	t.Helper()
	info, named, err := TableInfoOf(e.table, d.mariaDB())
	if err != nil || !named {
		t.Fatalf("%s: got no column names and %v, want names in the binlog", e.table.Table, err)
	}

	var wanted []int
	for i, c := range info.Columns {
		if columns == nil || slices.Contains(columns, c.Name) {
			wanted = append(wanted, i)
		}
	}
	return NewLayout(e.table, info, wanted)
}

// rowCopy holds copies of a row's before and after images that outlive the callback.
type rowCopy struct{ old, new []source.Value }

func copyRows(l *Layout, e mappedRows) (rows []rowCopy, err error) {
	keep := func(row []source.Value) (kept []source.Value) {
		for _, v := range row {
			kept = append(kept, source.Value{Kind: v.Kind, Bytes: bytes.Clone(v.Bytes)})
		}
		return kept
	}

	err = l.DecodeRows(e.kind, e.body, func(old, now []source.Value) error {
		rows = append(rows, rowCopy{keep(old), keep(now)})
		return nil
	})
	return rows, err
}
