package mysql_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	gomysql "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// pausingPlugin keeps the tool from copying until the plugin's file is removed.
const pausingPlugin = `package pt_online_schema_change_plugin;
sub new { bless {}, shift }
sub after_create_triggers { select(undef, undef, undef, 0.01) while -e __FILE__ }
1;
`

func TestSwap_FollowsRealPerconaToolkitUnderWrites(t *testing.T) {
	tier.Set(t, tier.MySQL)
	devtest.InstallComponents(t, devstack.ComponentPerconaToolkit)

	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newSwapDatabase(t, server)
		for id := 4; id < 1000; id++ {
			db.run(t, fmt.Sprintf("INSERT INTO t VALUES (%d, 'old')", id))
		}
		p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))

		for round, options := range [][]string{
			{},
			{"--no-swap-tables"}, // gives up its copy
			{"--no-swap-tables", "--no-drop-new-table", "--no-drop-triggers"},
			{"--new-table-name=next", "--no-drop-old-table"},
			{"--new-table-name=next"}, // _t_old is taken
		} {
			plugin := filepath.Join(t.TempDir(), "plugin.pl")
			if err := os.WriteFile(plugin, []byte(pausingPlugin), 0o600); err != nil {
				t.Fatal(err)
			}

			stop := db.keepWriting(t, (round+1)*1_000_000, func() { _ = os.Remove(plugin) })
			db.runPercona(t, append(options, "--plugin="+plugin, fmt.Sprintf("--alter=ADD c%d int", round))...)
			if slices.Contains(options, "--no-drop-triggers") { // version 3.2.1 refuses drop_swap on these servers
				db.run(t, "DROP TABLE IF EXISTS t", "RENAME TABLE _t_new TO t")
			}
			written := stop()

			p.lines = nil
			db.readToMarker(t, p)
			isDeleteInCopy := func(line string) bool {
				return strings.Contains(line, " d <- ") && !strings.HasPrefix(line, "t ")
			}
			if !slices.ContainsFunc(p.lines, isDeleteInCopy) {
				t.Errorf("%q: got no delete in the copy, want writes during the migration", options)
			}

			got := slices.DeleteFunc(p.lines, func(line string) bool { return !strings.HasPrefix(line, "t ") })
			if !slices.Equal(got, written) {
				t.Errorf("%q: got %d changes of the table, want the %d that were written", options, len(got), len(written))
			}
			p.wantGaps(t)
			p.wantOnlyShadowsDropped(t)
		}

		db.runPercona(t, "--no-check-unique-key-change", "--alter=ADD UNIQUE (name)")
		db.readToMarker(t, p)
		p.wantGaps(t, "t")
	})
}

// runPercona migrates the table t in small chunks.
func (db *database) runPercona(t *testing.T, options ...string) {
	t.Helper()

	host, port, err := net.SplitHostPort(db.server.Addr())
	if err != nil {
		t.Fatal(err)
	}

	// The version check would ask Percona's server for updates.
	options = append(options, "--execute", "--no-version-check", "--recursion-method=none", "--chunk-size=100",
		"--sleep=0.02",
		"--no-check-plan",
		"--max-load=Threads_running=1000",
		"--critical-load=Threads_running=1000",
		fmt.Sprintf("h=%s,P=%s,u=root,D=%s,t=t", host, port, db.name))
	out, err := exec.CommandContext(t.Context(), "pt-online-schema-change", options...).CombinedOutput()
	if err != nil {
		t.Fatalf("pt-online-schema-change %q: %v\n%s", options, err, out)
	}
}

// keepWriting inserts, updates and deletes rows of t from an id on. It calls triggered once
// the tool's triggers have fired. stop returns the lines of the committed changes.
func (db *database) keepWriting(t *testing.T, id int, triggered func()) (stop func() []string) {
	t.Helper()

	app := &database{server: db.server, name: db.name}
	app.connect(t)

	var lines []string
	write := func(sql, line string) {
		result, err := app.conn.Execute(sql)
		switch {
		case server.HasErrorCode(err, gomysql.ER_NO_SUCH_TABLE, gomysql.ER_LOCK_DEADLOCK): // the tool's doing
		case err != nil:
			t.Errorf("%s: %v", sql, err)
		case result.AffectedRows > 0:
			lines = append(lines, line)
		}
	}

	ctx, cancel := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	writer.Go(func() {
		for ; ctx.Err() == nil; id++ {
			triggers, err := app.conn.Execute("SHOW TRIGGERS")
			copied := err == nil && triggers.RowNumber() == 3

			write(fmt.Sprintf("INSERT INTO t (id) VALUES (%d)", id), fmt.Sprintf("t c id=%d", id))
			write(fmt.Sprintf("UPDATE t SET name = 'new' WHERE id = %d", id), fmt.Sprintf("t u id=%d <- id=%[1]d", id))
			write(fmt.Sprintf("DELETE FROM t WHERE id = %d", id), fmt.Sprintf("t d <- id=%d", id))
			if copied {
				triggered()
			}
		}
	})

	stop = func() []string {
		cancel()
		writer.Wait()
		return lines
	}
	t.Cleanup(func() { stop() })
	return stop
}
