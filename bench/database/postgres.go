package database

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// RecvlogicalSlot is the replication slot from which the baseline, pg_recvlogical, reads.
const RecvlogicalSlot = "alone"

// SlotName returns the name that kafkasync gives to the slot and to the publication of a pipeline.
func SlotName(pipeline string) string { return "kafkasync_" + pipeline }

// PostgresSession is a connection to Postgres.
type PostgresSession struct{ Conn *pgx.Conn }

// ConnectPostgres opens a session.
func ConnectPostgres(ctx context.Context, url string) (PostgresSession, error) {
	conn, err := pgx.Connect(ctx, url)
	return PostgresSession{conn}, err
}

// Exec implements Session.
func (s PostgresSession) Exec(ctx context.Context, texts ...string) error {
	for _, sql := range texts {
		if _, err := s.Conn.Exec(ctx, sql); err != nil {
			return execError(sql, err)
		}
	}
	return nil
}

// Scan runs a query of one value.
func (s PostgresSession) Scan(ctx context.Context, value any, sql string, args ...any) error {
	if err := s.Conn.QueryRow(ctx, sql, args...).Scan(value); err != nil {
		return execError(sql, err)
	}
	return nil
}

// Close implements Session.
func (s PostgresSession) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	return s.Conn.Close(ctx)
}

// Postgres is the Server of Postgres.
type Postgres struct {
	PostgresSession

	Server *devstack.Postgres
}

func startPostgres(ctx context.Context, tls bool) (Server, error) {
	server, err := devstack.StartPostgres(ctx, devstack.PostgresConfig{
		Settings: map[string]string{
			"autovacuum": "off", "checkpoint_timeout": "1h", "max_wal_size": "32GB",
			"shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.track": "none", // until a part counts
		},
		TLS: certifiedHosts(tls),
	})
	if err != nil {
		return nil, err
	}

	p := &Postgres{Server: server}
	if err := p.open(ctx); err != nil {
		return nil, errors.Join(err, server.Close())
	}
	return p, nil
}

func (p *Postgres) open(ctx context.Context) (err error) {
	if err := p.Server.CreateDatabase(ctx, Name); err != nil {
		return err
	}
	if p.PostgresSession, err = ConnectPostgres(ctx, p.Server.URL(Name)); err != nil {
		return err
	}

	// Commit asynchronously. Replication clients still receive only flushed WAL.
	return p.Exec(ctx, "SET synchronous_commit = off")
}

// Close stops the server.
func (p *Postgres) Close(ctx context.Context) error {
	return errors.Join(p.PostgresSession.Close(ctx), p.Server.Close())
}

// Labels implements Server.
func (p *Postgres) Labels() Labels {
	return Labels{Server: "Postgres", Schema: "public.", Pos: "0/16B3748"}
}

// Describe implements Server.
func (p *Postgres) Describe(ctx context.Context) (version string, rowBytes float64, err error) {
	const sql = "SELECT current_setting('server_version'), avg(pg_column_size(p.*)) FROM (SELECT * FROM products LIMIT 1000) p"
	err = p.Conn.QueryRow(ctx, sql).Scan(&version, &rowBytes)
	return version + ", defaults, but no autovacuum and no checkpoints during a round", rowBytes, err
}

// Source implements Server.
func (p *Postgres) Source(database string) program.Keys {
	return program.Keys{"postgres": program.Keys{"url": p.Server.URL(database)}}
}

// DebeziumConfig implements Server.
func (p *Postgres) DebeziumConfig() string {
	host, port, _ := net.SplitHostPort(p.Server.Addr())
	return fmt.Sprintf(`
connector.class=io.debezium.connector.postgresql.PostgresConnector
database.hostname=%s
database.port=%s
database.user=postgres
database.dbname=%s
plugin.name=pgoutput
slot.name=%s
publication.name=%[4]s
publication.autocreate.mode=filtered
`, host, port, Name, SlotName(program.Debezium))
}

// Connect implements Server.
func (p *Postgres) Connect(ctx context.Context, database string) (Session, error) {
	return ConnectPostgres(ctx, p.Server.URL(database))
}

// CreateProducts implements Server.
func (p *Postgres) CreateProducts(ctx context.Context, rows int) error {
	return p.Exec(ctx, fmt.Sprintf(postgresProducts, rows, UpdateProducts))
}

const postgresProducts = `
	CREATE TABLE products (
		id          bigint PRIMARY KEY,
		sku         text NOT NULL,
		name        text NOT NULL,
		description text NOT NULL,
		brand       text NOT NULL,
		category    text NOT NULL,
		price       numeric(10,2) NOT NULL,
		on_stock    boolean NOT NULL,
		featured    boolean NOT NULL,
		created_at  timestamptz NOT NULL,
		updated_at  timestamptz NOT NULL
	);
	INSERT INTO products
		SELECT n, 'SKU-' || lpad(n::text, 12, '0'), 'Product number ' || n, left(repeat(md5(n::text), 12), 370),
		       'Brand ' || n %% 500, 'Category ' || n %% 50, (n %% 100000) / 100.0, n %% 2 = 0, false, now(), now()
		FROM generate_series(1, %d) n;
	CREATE PROCEDURE one_by_one(n int) LANGUAGE plpgsql AS $$
	BEGIN
		FOR i IN 1..n LOOP
			%s WHERE id = i;
			COMMIT;
		END LOOP;
	END $$`

// ScanIDs implements Server.
func (p *Postgres) ScanIDs(ctx context.Context) error {
	_, err := p.Conn.PgConn().CopyTo(ctx, io.Discard, "COPY (SELECT id FROM products) TO STDOUT")
	return err
}

// CommitDummyUpdate commits synchronously, which also flushes all earlier commits.
func (p *Postgres) CommitDummyUpdate(ctx context.Context) error {
	return p.Exec(ctx, "BEGIN; SET LOCAL synchronous_commit = on; "+UpdateProduct(1)+"; COMMIT")
}

// VacuumOrRotateLog vacuums the products.
func (p *Postgres) VacuumOrRotateLog(ctx context.Context) error {
	return p.Exec(ctx, "VACUUM ANALYZE products", "CHECKPOINT")
}

// LogEnd implements Server.
func (p *Postgres) LogEnd(ctx context.Context) (Position, error) {
	var lsn string
	if err := p.Scan(ctx, &lsn, "SELECT pg_current_wal_insert_lsn()::text"); err != nil {
		return 0, err
	}
	return parseLSN(lsn)
}

// ParsePosition returns the LSN of a position, which has the form system:timeline:LSN.
func (p *Postgres) ParsePosition(position string) (Position, error) {
	if position == "" {
		return 0, nil
	}

	parts := strings.Split(position, ":")
	if len(parts) != 3 {
		return 0, fmt.Errorf("reading the position %q: want system:timeline:LSN", position)
	}
	return parseLSN(parts[2])
}

func parseLSN(text string) (Position, error) {
	lsn, err := pglogrepl.ParseLSN(text)
	return Position(lsn), err
}

// LSN formats a position of Postgres.
func (p Position) LSN() string { return pglogrepl.LSN(p).String() }

// DiscardOldLog recreates the slot of pg_recvlogical at the end of the WAL.
func (p *Postgres) DiscardOldLog(ctx context.Context) error {
	if err := p.dropSlot(ctx, RecvlogicalSlot); err != nil {
		return err
	}
	return p.Exec(ctx, "SELECT pg_create_logical_replication_slot('"+RecvlogicalSlot+"', 'pgoutput')")
}

// Sender implements Server.
func (p *Postgres) Sender(ctx context.Context, pipeline string) (tid int, err error) {
	return p.Walsender(ctx, SlotName(pipeline))
}

// Walsender returns the PID of a slot's walsender, or 0 until the slot has a confirmed position.
// Until then, the slot is still being created and could miss new changes.
func (p *Postgres) Walsender(ctx context.Context, slot string) (pid int, err error) {
	err = p.Scan(ctx, &pid, `SELECT coalesce(max(active_pid), 0) FROM pg_replication_slots
		WHERE slot_name = $1 AND confirmed_flush_lsn IS NOT NULL`, slot)
	return pid, err
}

// EndSenders does nothing, because a walsender ends with its connection.
func (p *Postgres) EndSenders(context.Context) error { return nil }

// AdvanceRestartPosition tries to advance the slot's restart_lsn. After a restart, Postgres decodes
// from restart_lsn and not from the confirmed position, so it could decode a large, already
// confirmed transaction again.
//
// Advancing restart_lsn takes two steps. A CHECKPOINT logs the running transactions. Then a small
// transaction gives the reader a later position to confirm.
func (p *Postgres) AdvanceRestartPosition(ctx context.Context, pipeline string, target Position) (past bool, err error) {
	if err := p.Exec(ctx, "CHECKPOINT"); err != nil {
		return false, err
	}
	if err := p.CommitDummyUpdate(ctx); err != nil {
		return false, err
	}

	err = p.Scan(ctx, &past, `SELECT count(*) = 1 FROM pg_replication_slots
		WHERE slot_name = $1 AND active AND restart_lsn >= $2::pg_lsn AND confirmed_flush_lsn IS NOT NULL`, SlotName(pipeline), target.LSN())
	return past, err
}

// RemovePipeline drops the slot and the publication.
func (p *Postgres) RemovePipeline(ctx context.Context, pipeline string) error {
	if err := p.dropSlot(ctx, SlotName(pipeline)); err != nil {
		return err
	}
	return p.Exec(ctx, "DROP PUBLICATION "+SlotName(pipeline))
}

// dropSlot drops a slot, if it exists, as soon as it is inactive.
func (p *Postgres) dropSlot(ctx context.Context, slot string) error {
	from := " FROM pg_replication_slots WHERE slot_name = '" + slot + "'"

	return poll.Every(ctx, 20*time.Millisecond, func() (gone bool, err error) {
		if err := p.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name)"+from+" AND NOT active"); err != nil {
			return false, err
		}

		err = p.Scan(ctx, &gone, "SELECT count(*) = 0"+from)
		return gone, err
	})
}
