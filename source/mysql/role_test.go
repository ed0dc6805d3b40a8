package mysql_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// The user has only the required privileges, which on MariaDB do not show the I/O thread.
func TestMonitor_ReportsReplicaThatReceivesNoChanges(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, primary *devstack.MySQL) {
		target := newCheckTarget(t, primary)
		replica, err := primary.StartReplica(t.Context(), devstack.MySQLConfig{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = replica.Close() })

		target.cfg.URL = strings.Replace(target.cfg.URL, primary.Addr(), replica.Addr(), 1)
		db := &database{server: replica, name: target.database}
		db.connect(t)

		stop := func(thread, want string) {
			t.Helper()
			s := newSource(t, target.cfg, db.selector(columns{"products": nil}))
			p := db.startStreamOf(t, s)
			defer p.stream.Close()
			problem := func() error { return s.CaptureProblems()[db.prefix()+"products"] }

			db.run(t, "STOP REPLICA "+thread)
			eventually(t, func() bool { return strings.Contains(fmt.Sprint(problem()), want) })
			_, err := s.NewCaughtUpCheck(t.Context(), p.pos)
			wantFault(t, err, kafkasync.Wait, "receives no changes", want)
			target.wantProblem(t, fails, "M11", want)

			db.run(t, "START REPLICA "+thread)
			eventually(t, func() bool { return problem() == nil })
			if _, err := s.NewCaughtUpCheck(t.Context(), p.pos); err != nil {
				t.Errorf("got %v, want no error from a running replica", err)
			}
		}

		if primary.Flavour() == mysql.MariaDB {
			db.run(t, "SET sql_log_bin = 0", "REVOKE REPLICA MONITOR ON *.* FROM "+target.user)
		}
		stop("SQL_THREAD", "SQL thread is not running")

		if primary.Flavour() == mysql.MariaDB {
			db.run(t, "GRANT REPLICA MONITOR ON *.* TO "+target.user)
		}
		stop("IO_THREAD", "I/O thread is not connected")

		const detached = "replicates from no other server"
		s := newSource(t, target.cfg, db.selector(columns{"products": nil}))
		p := db.startStreamOf(t, s)
		problem := func() error { return s.CaptureProblems()[db.prefix()+"products"] }

		db.run(t, "STOP REPLICA", "RESET REPLICA ALL")
		eventually(t, func() bool { return strings.Contains(fmt.Sprint(problem()), detached) })
		_, err = s.NewCaughtUpCheck(t.Context(), p.pos)
		wantFault(t, err, kafkasync.Wait, "receives no changes", detached)
		target.wantProblem(t, fails, "M11", detached)

		db.run(t, "SET GLOBAL read_only = OFF")
		eventually(t, func() bool { return problem() == nil })

		// The promoted server is made read-only for maintenance.
		db.run(t, "SET GLOBAL read_only = ON")
		eventually(t, func() bool { return errors.Is(problem(), source.ErrMayBeDemoted) })
		if _, err := s.NewCaughtUpCheck(t.Context(), p.pos); err != nil {
			t.Errorf("got %v, want no error from a read-only primary", err)
		}
	})
}

func TestCaughtUpCheck_AcceptsReadOnlyServerThatNeverReplicated(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, server *devstack.MySQL) {
		target := newCheckTarget(t, server)
		db := &database{server: server, name: target.database}
		db.connect(t)
		db.run(t, "SET GLOBAL read_only = ON")

		s := newSource(t, target.cfg, db.selector(columns{"products": nil}))
		p := db.startStreamOf(t, s)
		eventually(t, func() bool { return errors.Is(s.CaptureProblems()[db.prefix()+"products"], source.ErrMayBeDemoted) })
		target.wantProblem(t, warns, "M11", "is read-only")

		if caughtUp, err := s.NewCaughtUpCheck(t.Context(), p.pos); err != nil || !caughtUp(p.pos) {
			t.Errorf("got %v, want the position to have caught up", err)
		}
	})
}
