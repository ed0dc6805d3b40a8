package mysql_test

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// The user has only the required privileges, which on MariaDB do not show Seconds_Behind_Master.
func TestStream_ReportsLagOfReplica(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	const lag = 4 * time.Second

	onPrivateServers(t, nil, func(t *testing.T, primary *devstack.MySQL) {
		target := newCheckTarget(t, primary)
		writer := &database{server: primary, name: target.database}
		writer.connect(t)
		writer.run(t, "CREATE TABLE ticks (id int AUTO_INCREMENT PRIMARY KEY)")

		heartbeats := "CHANGE REPLICATION SOURCE TO SOURCE_HEARTBEAT_PERIOD = 1"
		if primary.Flavour() == mysql.MariaDB {
			heartbeats = "CHANGE MASTER TO MASTER_HEARTBEAT_PERIOD = 1"
			writer.run(t, "REVOKE REPLICA MONITOR ON *.* FROM "+target.user)
		}

		replica, err := primary.StartReplica(t.Context(), devstack.MySQLConfig{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = replica.Close() })

		db := &database{server: replica, name: target.database}
		db.connect(t)
		db.run(t, "STOP REPLICA", heartbeats, "START REPLICA")

		target.cfg.URL = strings.Replace(target.cfg.URL, primary.Addr(), replica.Addr(), 1)
		p := db.startStreamOf(t, newSource(t, target.cfg, db.selector(columns{"products": nil})))
		reporter := p.stream.(source.ReplicaLagReporter)

		awaitLag := func(lags bool) {
			t.Helper()
			p.readUntil(t, func() bool {
				writer.run(t, "INSERT INTO ticks VALUES ()")
				got := reporter.ReplicaLag()
				return lags && got >= lag || !lags && got == 0
			})
		}

		// Nothing reaches the binlog of a replica that waits for a lock.
		db.run(t, "LOCK TABLES ticks READ")
		awaitLag(true)
		db.run(t, "UNLOCK TABLES")
		awaitLag(false)

		delay := "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 6"
		if primary.Flavour() == mysql.MariaDB {
			delay = "CHANGE MASTER TO MASTER_DELAY = 6"
		}
		db.run(t, "STOP REPLICA", delay, "START REPLICA")
		awaitLag(true)
	})
}
