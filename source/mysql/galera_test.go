package mysql_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// galeraPair is a Galera cluster of two members. The second keeps the quorum on its own.
type galeraPair struct {
	first, second *database
}

// equalDataTransfer is a state transfer for a joiner that has a copy of the data. It passes on only
// the cluster's position. The standard methods need programs that the test servers lack.
const equalDataTransfer = `#!/bin/sh
while [ $# -gt 0 ]; do
	case $1 in --role) role=$2 ;; --gtid) gtid=$2 ;; esac
	shift
done
if [ "$role" = joiner ]; then
	echo "ready 127.0.0.1" && cat "$0.pipe"
else
	echo "$gtid 100" > "$0.pipe" && echo continue && echo "done $gtid"
fi
`

// newGaleraPair starts a cluster with the table t, and with the table local, whose rows Galera does
// not replicate. It sets PATH, so the test cannot be parallel.
func newGaleraPair(t *testing.T, gtidMode string) galeraPair {
	t.Helper()
	script := filepath.Join(t.TempDir(), "wsrep_sst_equal")
	err := errors.Join(os.WriteFile(script, []byte(equalDataTransfer), 0o700), syscall.Mkfifo(script+".pipe", 0o600))
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", filepath.Dir(script)+":"+os.Getenv("PATH"))

	member := func(n int, own, peer string) map[string]string {
		return map[string]string{
			"wsrep_on": "ON", "wsrep_cluster_address": "gcomm://" + peer,
			"wsrep_node_address": own, "wsrep_sst_method": "equal",
			"wsrep_provider_options": fmt.Sprintf("gmcast.listen_addr=tcp://%s;ist.recv_addr=%s;pc.weight=%d;gcache.size=8M",
				own, devtest.FreeAddress(t), n),
			"wsrep_gtid_mode": gtidMode, "wsrep_gtid_domain_id": "100", "server_id": "1",
			"gtid_domain_id": map[string]string{"ON": strconv.Itoa(n), "OFF": "0"}[gtidMode],
		}
	}

	seed := devtest.FreeAddress(t)
	dir, copied := t.TempDir(), t.TempDir()
	first := startServerWith(t, "MariaDB", devstack.MySQLConfig{Dir: dir, Settings: member(1, seed, "")})
	err = errors.Join(first.Stop(), os.CopyFS(filepath.Join(copied, "data"), os.DirFS(filepath.Join(dir, "data"))),
		first.Start(t.Context()))
	if err != nil {
		t.Fatal(err)
	}
	second := startServerWith(t, "MariaDB", devstack.MySQLConfig{
		Dir: copied, Settings: member(2, devtest.FreeAddress(t), seed),
	})

	g := galeraPair{first: &database{server: first, name: "shop"}, second: &database{server: second, name: "shop"}}
	if err := first.CreateDatabase(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}

	g.first.connect(t)
	g.first.run(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE local (id int) ENGINE = Aria")
	if err := second.Exec(t.Context(), "", "SET wsrep_sync_wait = 1; SELECT COUNT(*) FROM shop.t"); err != nil {
		t.Fatal(err)
	}
	g.second.connect(t)
	return g
}

// source returns a source whose URL lists the members in the given order.
func (g galeraPair) source(t *testing.T, members ...*database) *mysql.Source {
	t.Helper()
	return g.first.newSourceWithSkips(t, g.config(members...), g.first.selector(columns{"t": nil}))
}

func (g galeraPair) config(members ...*database) mysql.Config {
	var hosts []string
	for _, m := range members {
		hosts = append(hosts, m.server.Addr())
	}
	cfg := g.first.config()
	cfg.URL = "mysql://root@" + strings.Join(hosts, ",") + "/"
	return cfg
}

// insert adds a row to t, and returns once both members have it.
func (g galeraPair) insert(t *testing.T, on *database, id int) string {
	t.Helper()
	on.run(t, fmt.Sprintf("INSERT INTO t VALUES (%d)", id))
	for _, m := range []*database{g.first, g.second} {
		m.run(t, "SET wsrep_sync_wait = 1", "SELECT COUNT(*) FROM t")
	}
	return fmt.Sprintf("t c id=%d", id)
}

func TestGalera_WithoutSharedGTIDsAnotherMemberCausesGap(t *testing.T) {
	tier.Set(t, tier.MySQL)
	g := newGaleraPair(t, "OFF")
	p := g.first.startStreamOf(t, g.source(t, g.first, g.second))

	g.first.run(t, "INSERT INTO local VALUES (1)", "INSERT INTO local VALUES (2)")
	p.wantLines(t, g.insert(t, g.first, 1))

	// The second member counts past the checkpoint, at which it would resume after row 3.
	unread := []string{g.insert(t, g.second, 2), g.insert(t, g.second, 3), g.insert(t, g.second, 4)}
	read := p.memory.SourceSpecificState()
	p.memory.SetPositionMinutesAgo(p.pos)
	openSecond := func(s *mysql.Source) error {
		_, err := s.Open(t.Context(), p.pos, p.memory.AfterPipelineRestart())
		return err
	}

	t.Log("the member that was read is preferred, wherever the URL lists it")
	g.first.openStream(t, g.source(t, g.second, g.first), p.pos, p.memory).wantLines(t, unread...)

	t.Log("without automatic recovery, in another cluster, and on an old copy, the pipeline stops")
	p.memory.SetSourceSpecificState(read)
	wantStop(t, openSecond(g.second.newSource(t, g.second.selector(columns{"t": nil}))),
		"numbers transactions differently", recoverCommand)

	parts := strings.Split(string(read), "/")
	for mark, why := range map[string]string{
		parts[0][:len(parts[0])-8] + "00000000/" + parts[1]: "another cluster",
		parts[0] + "/999999": "an old copy",
	} {
		p.memory.SetSourceSpecificState(source.Position(mark + "/" + parts[2]))
		err := openSecond(g.source(t, g.second))
		wantStop(t, err, recoverCommand)
		if source.IsLostLog(err) {
			t.Errorf("%s: got %v, want no recovery", why, err)
		}
	}

	t.Log("a state transfer has replaced the binlog of the member that was read")
	p.memory.SetSourceSpecificState(source.Position(parts[0] + "/" + parts[1] + "/binlog.000900:400"))
	if err := openSecond(g.source(t, g.first)); !source.IsLostLog(err) {
		t.Errorf("got %v, want a gap", err)
	}

	p.memory.SetSourceSpecificState(read)
	s := g.source(t, g.second)
	lost, ok := errors.AsType[*source.LostError](openSecond(s))
	if !ok || lost.After == "" {
		t.Fatalf("got %v, want a gap without a grace period", lost)
	}
	p.memory.SetSourceSpecificState("") // as the skip does
	g.second.openStream(t, s, lost.After, p.memory).wantLines(t, g.insert(t, g.second, 5))
}

func TestGalera_WithSharedGTIDsSwitchesDespiteLocalWrites(t *testing.T) {
	tier.Set(t, tier.MySQL)
	g := newGaleraPair(t, "ON")
	p := g.first.startStreamOf(t, g.source(t, g.first))

	for id, next := range []*database{g.second, g.first, g.second} {
		for _, m := range []*database{g.first, g.second} {
			m.run(t, "INSERT INTO local VALUES (1)")
		}
		p.wantLines(t, g.insert(t, next, 10*id))
		p.close(t)

		purgeBinlog(t, next) // its own writes are no longer in its binlog
		unread := g.insert(t, next, 10*id+1)
		p = next.openStream(t, g.source(t, next), p.pos, p.memory)
		p.wantLines(t, unread)
		p.wantGaps(t)
	}

	t.Log("the end of the binlog is that of the member that is read")
	s := g.source(t, g.first, g.second)
	p = g.first.openStream(t, s, p.pos, p.memory)
	g.second.run(t, "INSERT INTO local VALUES (1)")
	last := g.insert(t, g.second, 50)

	reached, err := s.NewCaughtUpCheck(t.Context(), p.pos)
	if err != nil || reached(p.pos) {
		t.Fatalf("got %v, want an end after %s", err, p.pos)
	}
	p.wantLines(t, last)
	if !reached(p.pos) {
		t.Errorf("got the position %s, want the end of the binlog", p.pos)
	}

	t.Log("a member that loses its cluster is left")
	// With causal reads, such a member fails every SELECT of a new connection.
	g.first.run(t, "SET GLOBAL wsrep_sync_wait = 1", "SET GLOBAL wsrep_provider_options = 'gmcast.isolate=1'")
	if err := p.readUntilError(t); kafkasync.ClassOf(err) == kafkasync.Stop {
		t.Fatalf("got %v, want a retry on another member", err)
	}

	g.second.run(t, "INSERT INTO t VALUES (51)")
	g.second.openStream(t, s, p.pos, p.memory).wantLines(t, "t c id=51")

	found := mysql.Check(t.Context(), g.config(g.first), g.first.selector(columns{"t": nil}),
		mysql.CheckOptions{Pipeline: "shop"})
	requireFinding(t, found, fails, "M11", "wsrep_ready is OFF")
}
