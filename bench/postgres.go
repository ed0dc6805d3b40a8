package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// postgres is a Postgres server with the benchmark's connection.
type postgres struct {
	postgresSession
	server *devstack.Postgres
}

func startPostgres(ctx context.Context, tls bool) (database, error) {
	server, err := devstack.StartPostgres(ctx, devstack.PostgresConfig{
		Settings: map[string]string{"autovacuum": "off", "checkpoint_timeout": "1h", "max_wal_size": "32GB"}, TLS: certifiedHosts(tls),
	})
	if err != nil {
		return nil, err
	}
	p := &postgres{server: server}
	if err := p.open(ctx); err != nil {
		return nil, errors.Join(err, p.close(ctx))
	}
	return p, nil
}

func (p *postgres) open(ctx context.Context) (err error) {
	if err := p.server.CreateDatabase(ctx, databaseName); err != nil {
		return err
	}
	if p.conn, err = pgx.Connect(ctx, p.server.URL(databaseName)); err != nil {
		return fmt.Errorf("connecting to Postgres: %w", err)
	}
	// Commit asynchronously. Replication clients still receive only flushed WAL.
	return p.exec(ctx, "SET synchronous_commit = off")
}

func (p *postgres) close(ctx context.Context) error {
	return errors.Join(p.postgresSession.close(ctx), p.server.Close())
}

func (p *postgres) labelsAndSampleHeaders() databaseLabels {
	return databaseLabels{server: "Postgres", table: "public.products", pos: "0/16B3748"}
}

func (p *postgres) versionAndRowSize(ctx context.Context) (version string, width float64, err error) {
	err = p.conn.QueryRow(ctx, "SELECT current_setting('server_version'), avg(pg_column_size(p.*)) FROM (SELECT * FROM products LIMIT 1000) p").Scan(&version, &width)
	if err != nil {
		return "", 0, fmt.Errorf("asking Postgres what it is: %w", err)
	}
	return version + ", defaults, but no autovacuum and no checkpoints during a round", width, nil
}

func (p *postgres) sourceConfig() string {
	return fmt.Sprintf("{postgres: {url: %q}}", p.server.URL(databaseName))
}

// createProductsTable creates a typical shop table: 11 columns, about 490 bytes per row.
func (p *postgres) createProductsTable(ctx context.Context, rows int) error {
	err := p.exec(ctx, fmt.Sprintf(`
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
				%s;
				COMMIT;
			END LOOP;
		END $$`, rows, updateProductsSQL("WHERE id = i")))
	if err != nil {
		return fmt.Errorf("creating table products: %w", err)
	}
	return nil
}

func (p *postgres) scanAndDiscardRowIDs(ctx context.Context) error {
	_, err := p.conn.PgConn().CopyTo(ctx, io.Discard, "COPY (SELECT id FROM products) TO STDOUT")
	return err
}

func (p *postgres) connect(ctx context.Context) (session, error) {
	conn, err := pgx.Connect(ctx, p.server.URL(databaseName))
	if err != nil {
		return nil, fmt.Errorf("connecting to Postgres: %w", err)
	}
	return postgresSession{conn}, nil
}

// postgresSession is a connection to Postgres.
type postgresSession struct{ conn *pgx.Conn }

func (s postgresSession) exec(ctx context.Context, sql string) error {
	_, err := s.conn.Exec(ctx, sql)
	return err
}

func (s postgresSession) close(ctx context.Context) error {
	if s.conn == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	return s.conn.Close(ctx)
}

func (p *postgres) vacuumOrRotateLog(ctx context.Context) error {
	if err := p.exec(ctx, "VACUUM ANALYZE products"); err != nil {
		return fmt.Errorf("cleaning the table: %w", err)
	}
	return p.checkpoint(ctx)
}

func (p *postgres) checkpoint(ctx context.Context) error {
	if err := p.exec(ctx, "CHECKPOINT"); err != nil {
		return fmt.Errorf("writing a checkpoint: %w", err)
	}
	return nil
}

func (p *postgres) logEndPosition(ctx context.Context) (logPosition, error) {
	var text string
	if err := p.conn.QueryRow(ctx, "SELECT pg_current_wal_insert_lsn()::text").Scan(&text); err != nil {
		return 0, fmt.Errorf("asking where the log ends: %w", err)
	}
	return parseLSN(text)
}

// commitDummyUpdate commits synchronously, which also flushes all earlier commits.
func (p *postgres) commitDummyUpdate(ctx context.Context) error {
	if err := p.exec(ctx, "BEGIN; SET LOCAL synchronous_commit = on; "+updateOneProductSQL(1)+"; COMMIT"); err != nil {
		return fmt.Errorf("marking the end: %w", err)
	}
	return nil
}

// recvlogicalSlot is the replication slot from which the baseline, pg_recvlogical, reads.
const recvlogicalSlot = "alone"

// replicationSlotName returns the name that kafkasync gives to the slot and to the publication of a
// pipeline.
func replicationSlotName(pipeline string) string { return "kafkasync_" + pipeline }

// replicationSenderThreadID returns the PID of a pipeline's walsender, or 0 until its slot has a
// confirmed position. Until then, the slot is still being created and could miss new changes.
func (p *postgres) replicationSenderThreadID(ctx context.Context, pipeline string) (tid int, err error) {
	return p.walsender(ctx, replicationSlotName(pipeline))
}

func (p *postgres) walsender(ctx context.Context, slot string) (pid int, err error) {
	err = p.conn.QueryRow(ctx, `SELECT coalesce(max(active_pid), 0) FROM pg_replication_slots
		WHERE slot_name = $1 AND confirmed_flush_lsn IS NOT NULL`, slot).Scan(&pid)
	if err != nil {
		return 0, fmt.Errorf("looking at slot %s: %w", slot, err)
	}
	return pid, nil
}

// endReplicationConns does nothing, because a walsender ends with its connection.
func (p *postgres) endReplicationConns(context.Context) error { return nil }

// tryAdvanceRestartPosition tries to advance the slot's restart_lsn, and reports whether
// restart_lsn has reached target. After a restart, Postgres decodes from restart_lsn and not from
// the confirmed position, so it could decode a large, already confirmed transaction again.
//
// Advancing restart_lsn takes two steps. A CHECKPOINT logs the running transactions. Then
// commitDummyUpdate commits a small transaction, so that the reader has a later position to
// confirm.
func (p *postgres) tryAdvanceRestartPosition(ctx context.Context, target logPosition) (past bool, err error) {
	if err := p.checkpoint(ctx); err != nil {
		return false, err
	}
	if err := p.commitDummyUpdate(ctx); err != nil {
		return false, err
	}
	slot := replicationSlotName(databaseName)
	err = p.conn.QueryRow(ctx, `SELECT count(*) = 1 FROM pg_replication_slots
		WHERE slot_name = $1 AND active AND restart_lsn >= $2::pg_lsn AND confirmed_flush_lsn IS NOT NULL`, slot, target.lsn()).Scan(&past)
	if err != nil {
		return false, fmt.Errorf("looking at slot %s: %w", slot, err)
	}
	return past, nil
}

// discardOldLog recreates the slot of pg_recvlogical at the end of the WAL.
func (p *postgres) discardOldLog(ctx context.Context) error {
	if err := p.dropSlot(ctx, recvlogicalSlot); err != nil {
		return err
	}
	if _, err := p.conn.Exec(ctx, "SELECT pg_create_logical_replication_slot($1, 'pgoutput')", recvlogicalSlot); err != nil {
		return fmt.Errorf("recreating slot %s: %w", recvlogicalSlot, err)
	}
	return nil
}

// dropSlot drops a slot, if it exists, as soon as it is inactive.
func (p *postgres) dropSlot(ctx context.Context, slot string) error {
	err := pollEvery(ctx, 20*time.Millisecond, func() (bool, error) {
		var left int
		_, err := p.conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1 AND NOT active", slot)
		if err == nil {
			err = p.conn.QueryRow(ctx, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1", slot).Scan(&left)
		}
		return left == 0, err
	})
	if err != nil {
		return fmt.Errorf("dropping slot %s: %w", slot, err)
	}
	return nil
}

func (p *postgres) removePipeline(ctx context.Context, pipeline string) error {
	if err := p.dropSlot(ctx, replicationSlotName(pipeline)); err != nil {
		return err
	}
	if err := p.exec(ctx, "DROP PUBLICATION "+replicationSlotName(pipeline)); err != nil {
		return fmt.Errorf("dropping publication %s: %w", replicationSlotName(pipeline), err)
	}
	return nil
}

// runRecvlogical measures the time, CPU and memory that pg_recvlogical needs to read the WAL up to
// the given position. pg_recvlogical exits only when it sees a later position. The transaction from
// commitDummyUpdate provides one.
func (p *postgres) runRecvlogical(ctx context.Context, end logPosition) (s sample, err error) {
	cmd := p.server.Command(ctx, "pg_recvlogical", "-d", p.server.URL(databaseName), "--slot", recvlogicalSlot, "--start", "--no-loop",
		"--endpos", end.lsn(), "-o", "proto_version=1", "-o", "publication_names="+replicationSlotName(databaseName), "-f", "/dev/null")
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Start(); err != nil {
		return s, fmt.Errorf("starting: %w", err)
	}
	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }()
	var server int
	err = pollEvery(ctx, 2*time.Millisecond, func() (bool, error) {
		server, err = p.walsender(ctx, recvlogicalSlot)
		return server != 0, err
	})
	if err != nil {
		return s, errors.Join(err, cmd.Process.Kill())
	}
	began := time.Now()
	before := replicationSenderCPUTime(server)
	busy, err := machineCPUTime()
	if err != nil {
		return s, errors.Join(err, cmd.Process.Kill())
	}
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case err := <-done:
			s.took = time.Since(began)
			if err != nil {
				return s, fmt.Errorf("reading: %w: %s", err, output.String())
			}
			s.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
			now, err := machineCPUTime()
			s.others = now - busy - s.cpu - s.sender
			return s, err
		case <-tick.C:
			// Sample the walsender's CPU time and pg_recvlogical's memory while they run. The peak
			// memory that the kernel reports after the exit would include this process's memory
			// from before the exec.
			s.sender = max(s.sender, replicationSenderCPUTime(server)-before)
			if peak, err := peakMemory(cmd.Process.Pid); err == nil {
				s.peak = peak
			}
		}
	}
}

// parseLSN parses an LSN such as "0/16B3748".
func parseLSN(text string) (logPosition, error) {
	high, low, ok := strings.Cut(text, "/")
	h, err := strconv.ParseUint(high, 16, 32)
	if err != nil || !ok {
		return 0, fmt.Errorf("reading the place %q in the log: want two hexadecimal numbers", text)
	}
	l, err := strconv.ParseUint(low, 16, 32)
	if err != nil {
		return 0, fmt.Errorf("reading the place %q in the log: want two hexadecimal numbers", text)
	}
	return logPosition(h<<32 | l), nil
}

func (p logPosition) lsn() string { return fmt.Sprintf("%X/%X", uint64(p)>>32, uint64(p)&0xffffffff) }

// parsePosition returns the LSN of a position, which has the form system:timeline:LSN.
func (p *postgres) parsePosition(position string) (logPosition, error) {
	if position == "" {
		return 0, nil
	}
	parts := strings.Split(position, ":")
	if len(parts) != 3 {
		return 0, fmt.Errorf("reading the position %q: want system:timeline:place", position)
	}
	return parseLSN(parts[2])
}
