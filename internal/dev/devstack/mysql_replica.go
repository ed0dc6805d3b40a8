package devstack

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/go-mysql-org/go-mysql/client"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// StartReplica starts a replica of the running server m on its own port, and returns once the
// replica has executed all transactions in m's binlog. It replicates by GTID from the very first
// transaction, so m must not have purged any binlog. It is read-only (MariaDB still lets root
// write), and acknowledges m's semi-synchronous commits (see SetSemiSync). cfg.Settings override
// m's; the password and certificates are m's.
func (m *MySQL) StartReplica(ctx context.Context, cfg MySQLConfig) (*MySQL, error) {
	if cfg.Password != "" || cfg.TLS != nil {
		return nil, errors.New("starting a replica: password and certificates are those of its primary")
	}

	settings := map[string]string{}
	maps.Copy(settings, m.cfg.Settings)
	settings[m.flavour.dialect.semiReplica+"_enabled"] = "ON"
	maps.Copy(settings, cfg.Settings)

	cfg.Settings = settings
	cfg.Password = m.cfg.Password
	cfg.TLS = m.cfg.TLS

	r, err := newMySQL(ctx, m.flavour, cfg)
	if err != nil {
		return nil, err
	}
	r.name = "replica"

	if err := r.startAsReplica(ctx, m); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

func (m *MySQL) startAsReplica(ctx context.Context, primary *MySQL) error {
	if m.cfg.TLS != nil {
		if err := m.copyCertificatesFrom(primary); err != nil {
			return err
		}
	}
	if err := m.initDataDirAndStart(ctx); err != nil {
		return err
	}

	tls := 0
	if m.cfg.TLS != nil {
		tls = 1
	}
	dialect := m.flavour.dialect
	follow := fmt.Sprintf(dialect.startReplication, primary.port, quoteLiteral(primary.cfg.Password), tls)
	if err := m.Exec(ctx, "", follow); err != nil {
		return fmt.Errorf("following the primary: %w", err)
	}

	if err := m.setGlobal(ctx, dialect.readOnly, "ON"); err != nil {
		return err
	}

	executed, err := primary.ExecutedGTIDs(ctx)
	if err != nil {
		return err
	}
	return m.WaitForGTIDs(ctx, executed)
}

// setGlobal sets a global variable, and keeps the value across restarts.
func (m *MySQL) setGlobal(ctx context.Context, variable, value string) error {
	if err := m.Exec(ctx, "", "SET GLOBAL "+variable+" = "+value); err != nil {
		return fmt.Errorf("setting %s: %w", variable, err)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	// Others may hold the old map.
	settings := map[string]string{}
	maps.Copy(settings, m.cfg.Settings)
	settings[variable] = value
	m.cfg.Settings = settings
	return nil
}

// SetSemiSync switches semi-synchronous replication on or off. While it is on, every
// commit on m waits, for up to an hour, until a replica has it in its relay log.
// SetSemiSync returns once there is such a replica.
func (m *MySQL) SetSemiSync(ctx context.Context, on bool) error {
	dialect := m.flavour.dialect
	if !on {
		return m.setGlobal(ctx, dialect.semiSource+"_enabled", "OFF")
	}

	if err := m.setGlobal(ctx, dialect.semiSource+"_timeout", "3600000"); err != nil {
		return err
	}
	if err := m.setGlobal(ctx, dialect.semiSource+"_enabled", "ON"); err != nil {
		return err
	}

	return m.waitFor(ctx, "waiting for a semi-synchronous replica", func(conn *client.Conn) (bool, error) {
		result, err := conn.Execute("SHOW GLOBAL STATUS LIKE " + quoteLiteral(dialect.semiClients))
		if err != nil {
			return false, err
		}
		clients, err := result.GetStringByName(0, "Value")
		return clients != "0", err
	})
}

// ExecutedGTIDs returns the GTIDs in the server's binlog, in the server's format.
func (m *MySQL) ExecutedGTIDs(ctx context.Context) (string, error) {
	gtids, err := m.queryValue(ctx, m.flavour.dialect.executed)
	if err != nil {
		return "", fmt.Errorf("asking for the executed GTIDs: %w", err)
	}
	return gtids, nil
}

// WaitForGTIDs waits until a replica has executed the GTIDs. It fails if the replication reports an
// error.
func (m *MySQL) WaitForGTIDs(ctx context.Context, gtids string) error {
	return m.waitFor(ctx, "waiting for the replica to execute "+gtids, func(conn *client.Conn) (bool, error) {
		status, err := replicaStatus(conn)
		if err != nil {
			return false, err
		}
		if lastError := status["Last_IO_Error"] + status["Last_SQL_Error"]; lastError != "" {
			return false, errors.New(lastError)
		}

		return m.hasExecuted(conn, gtids)
	})
}

func (m *MySQL) hasExecuted(conn *client.Conn, gtids string) (bool, error) {
	result, err := conn.Execute(fmt.Sprintf(m.flavour.dialect.waitExecuted, quoteLiteral(gtids)))
	if err != nil {
		return false, err
	}

	done, err := result.GetInt(0, 0)
	return done == 1, err
}

// Promote waits until a replica has executed all transactions that it has received, and then makes
// it a writable primary. The old primary may be down. The replica keeps its port, so clients must
// list the addresses of both servers.
func (m *MySQL) Promote(ctx context.Context) error {
	dialect := m.flavour.dialect
	if err := m.Exec(ctx, "", dialect.stop+" IO_THREAD"); err != nil {
		return fmt.Errorf("promoting the replica: %w", err)
	}

	var received string
	err := m.withConn(ctx, "", func(conn *client.Conn) error {
		status, err := replicaStatus(conn)
		received = status[dialect.received]
		return err
	})
	if err != nil {
		return fmt.Errorf("promoting the replica: %w", err)
	}

	// WaitForGTIDs cannot be used here: it would report the replication error if the primary is
	// down.
	err = m.waitFor(ctx, "promoting the replica: waiting for it to execute "+received, func(conn *client.Conn) (bool, error) {
		return m.hasExecuted(conn, received)
	})
	if err != nil {
		return err
	}

	if err := m.Exec(ctx, "", dialect.stop+"; "+dialect.resetReplication); err != nil {
		return fmt.Errorf("promoting the replica: %w", err)
	}

	if err := m.setGlobal(ctx, dialect.readOnly, "OFF"); err != nil {
		return err
	}
	return m.setGlobal(ctx, "read_only", "OFF")
}

// waitFor calls ask with a connection until it returns true.
func (m *MySQL) waitFor(ctx context.Context, what string, ask func(*client.Conn) (bool, error)) error {
	err := m.withConn(ctx, "", func(conn *client.Conn) error {
		for {
			if yes, err := ask(conn); yes || err != nil {
				return err
			}
			if err := wait.Sleep(ctx, 20*time.Millisecond); err != nil {
				return err
			}
		}
	})
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// replicaStatus returns the row of SHOW REPLICA STATUS, by the names of its columns.
func replicaStatus(conn *client.Conn) (map[string]string, error) {
	result, err := conn.Execute("SHOW REPLICA STATUS")
	if err != nil {
		return nil, fmt.Errorf("asking for the replica's status: %w", err)
	}

	rows, err := rowsAsText(result.Resultset)
	if err != nil {
		return nil, err
	}
	if len(rows) != 1 {
		return nil, errors.New("asking for the replica's status: it follows no primary")
	}

	status := map[string]string{}
	for i, field := range result.Fields {
		status[string(field.Name)] = rows[0][i]
	}
	return status, nil
}
