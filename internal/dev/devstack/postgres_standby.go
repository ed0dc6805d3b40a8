package devstack

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// StartStandby starts a streaming standby of the running server p on its own port, and returns once
// it answers queries. It has a physical slot on p (StandbySlot), sends hot standby feedback and,
// from version 17 on, synchronizes the failover slots. cfg.Settings override p's; the version,
// password and certificates are p's.
//
// For a failover under load, p must not send changes to logical clients before the standby has
// them. The caller must set synchronized_standby_slots for that.
func (p *Postgres) StartStandby(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	if len(cfg.HBA) > 0 || cfg.Version != "" || cfg.Password != "" || cfg.TLS != nil {
		return nil, errors.New("starting a standby: access rules, version, password and certificates are those of its primary")
	}

	inst, err := newServerInstance(ctx, "Standby", cfg.Dir, "QUIT")
	if err != nil {
		return nil, err
	}

	s := &Postgres{
		serverInstance: inst,
		cfg:            p.cfg,
		bin:            p.bin,
		user:           p.user,
		slot:           fmt.Sprintf("standby_%08x", rand.Uint32()),
	}
	if err := s.startAsStandby(ctx, p, cfg.Settings); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// startAsStandby makes p, whose directory is empty, a copy of primary and starts it.
func (p *Postgres) startAsStandby(ctx context.Context, primary *Postgres, settings map[string]string) error {
	if err := p.chown(p.dir); err != nil {
		return err
	}

	// The slot must exist before the copy begins, so that the primary keeps the WAL that the
	// standby will need.
	const createSlot = "SELECT current_setting('server_version_num')::int FROM pg_create_physical_replication_slot($1, true)"
	version, err := primary.queryInt(ctx, createSlot, p.slot)
	if err != nil {
		return fmt.Errorf("creating the slot of a standby: %w", err)
	}

	// The standby streams its WAL from the primary, so the base backup need not include WAL.
	backup := p.Command(ctx, "pg_basebackup", "-d", primary.conninfo(p.slot), "-D", p.dataDir(),
		"--wal-method=none", "--checkpoint=fast", "--no-sync", "--no-manifest")
	if err := runCommand(backup); err != nil {
		return fmt.Errorf("copying the primary: %w", err)
	}

	all := map[string]string{}
	maps.Copy(all, primary.cfg.Settings)
	all["primary_conninfo"] = primary.conninfo(p.slot)
	all["primary_slot_name"] = p.slot
	all["hot_standby_feedback"] = "on"
	if version >= 170000 {
		all["sync_replication_slots"] = "on"
	}
	maps.Copy(all, settings)

	p.cfg.Settings = all
	p.cfg.HBA = nil // the copied pg_hba.conf already has the primary's rules
	if err := errors.Join(p.configure(), p.writePrivateFile(p.dataFile("standby.signal"), "")); err != nil {
		return err
	}
	return p.startOnFreePort(ctx)
}

// conninfo returns the connection string that a standby uses to connect to this server. It includes
// dbname only because the synchronization of replication slots requires it.
func (p *Postgres) conninfo(name string) string {
	quote := func(v string) string {
		return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(v) + "'"
	}
	info := fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres application_name=%s", p.port, name)
	if p.cfg.Password != "" {
		info += " password=" + quote(p.cfg.Password)
	}
	return info
}

// StandbySlot returns the name of the physical slot that a standby has on its primary.
func (p *Postgres) StandbySlot() string { return p.slot }

// Promote makes a standby a primary, on a new timeline, and returns once it accepts
// writes. It keeps its port, so clients must list both servers.
func (p *Postgres) Promote(ctx context.Context) error {
	// pg_promote itself waits, for up to a minute.
	if err := p.pollUntilTrue(ctx, "SELECT pg_promote()"); err != nil {
		return fmt.Errorf("promoting the standby: %w", err)
	}
	return nil
}

// WaitReplayed waits until a standby has replayed the WAL up to lsn.
func (p *Postgres) WaitReplayed(ctx context.Context, lsn string) error {
	if err := p.pollUntilTrue(ctx, "SELECT pg_last_wal_replay_lsn() >= $1::text::pg_lsn", lsn); err != nil {
		return fmt.Errorf("waiting for the standby to replay %s: %w", lsn, err)
	}
	return nil
}

// WaitSlotSynced waits until a standby of version 17 or later has a copy of a failover slot that
// would survive a promotion, with a confirmed position of at least lsn. The standby's slot sync
// worker polls every 200 ms while the slot advances, and backs off to every 30 s while it does not.
func (p *Postgres) WaitSlotSynced(ctx context.Context, slot, lsn string) error {
	err := p.pollUntilTrue(ctx, `SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1 AND synced
		AND NOT temporary AND invalidation_reason IS NULL AND confirmed_flush_lsn >= $2::text::pg_lsn)`, slot, lsn)
	if err != nil {
		return fmt.Errorf("waiting for the standby's copy of slot %s at %s: %w", slot, lsn, err)
	}
	return nil
}

// pollUntilTrue repeats a query until it returns true.
func (p *Postgres) pollUntilTrue(ctx context.Context, sql string, args ...any) error {
	conn, err := pgx.Connect(ctx, p.URL("postgres"))
	if err != nil {
		return fmt.Errorf("connecting: %w", err)
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // only read from

	for {
		var yes bool
		if err := conn.QueryRow(ctx, sql, args...).Scan(&yes); err != nil {
			return fmt.Errorf("asking the server: %w", err)
		}
		if yes {
			return nil
		}

		if err := wait.Sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

func (p *Postgres) queryInt(ctx context.Context, sql string, args ...any) (n int, err error) {
	conn, err := pgx.Connect(ctx, p.URL("postgres"))
	if err != nil {
		return 0, fmt.Errorf("connecting: %w", err)
	}
	err = conn.QueryRow(ctx, sql, args...).Scan(&n)
	return n, errors.Join(err, conn.Close(ctx))
}
