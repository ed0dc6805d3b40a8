package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// patroniCluster is Patroni with asynchronous standbys, one etcd, and HAProxy in front. It has the
// settings that the manual gives for keeping the slot.
type patroniCluster struct {
	*dbMachines

	failoverSlots bool // Postgres copies the slot, not Patroni
	python        string
	balancer      *lanHost
	hadCopies     bool // both standbys have had a copy of the slot
}

// patroniConfig takes a member's name and IP, etcd's IP, two directories, more dynamic
// configuration, and more parameters. The ttl is the lowest that Patroni accepts.
const patroniConfig = `scope: shop
name: %[1]s
etcd3: {host: "%[3]s:2379"}
restapi: {listen: "%[2]s:8008", connect_address: "%[2]s:8008"}
watchdog: {mode: "off"}
bootstrap:
  initdb: [no-sync, data-checksums, {encoding: UTF8}, {locale: C}]
  dcs:
    ttl: 20
    loop_wait: 2
    retry_timeout: 9
    postgresql: {use_pg_rewind: true, remove_data_directory_on_rewind_failure: true, parameters: {wal_level: logical, hot_standby_feedback: "on"}}
    %[6]s
postgresql:
  listen: %[2]s:5432
  connect_address: %[2]s:5432
  bin_dir: %[4]s
  data_dir: %[5]s/data
  pgpass: %[5]s/pgpass
  authentication: {superuser: {username: postgres}, replication: {username: postgres}}
  basebackup: [no-sync, {checkpoint: fast}]
  pg_hba: [host all all samenet trust, host replication all samenet trust]
  parameters: {unix_socket_directories: "", fsync: "off", shared_buffers: 16MB, dynamic_shared_memory_type: sysv, %[7]s}
`

func startPatroni(t *testing.T, version string) (dbCluster, *dbMachines) {
	t.Helper()
	devtest.InstallComponents(t, devstack.PostgresComponent(version))
	bin, err := devstack.PostgresBinDir(version)
	must(t, err)
	etcd, err := devstack.InstallDebianProgram(t.Context(), os.Stderr, "etcd-server", "etcd")
	must(t, err)
	haproxy, err := devstack.InstallDebianProgram(t.Context(), os.Stderr, "haproxy", "haproxy")
	must(t, err)
	requirements, err := os.ReadFile("testdata/patroni.txt")
	must(t, err)
	python, err := devstack.InstallPythonPackages(t.Context(), os.Stderr, "patroni", requirements)
	must(t, err)

	p := &patroniCluster{dbMachines: newDBMachines(t, dialPostgres), failoverSlots: version >= "17", python: python}
	dcs := p.lan.add("etcd")
	p.peers = append(p.peers, dcs)
	dcs.start(t, append(etcd, "--data-dir=data", "--listen-client-urls=http://"+dcs.ip+":2379",
		"--advertise-client-urls=http://"+dcs.ip+":2379")...)

	var servers strings.Builder
	for _, m := range p.members {
		dynamic := "slots: {kafkasync_shop: {type: logical, database: postgres, plugin: pgoutput}}"
		parameters := ""
		if others := p.others(m); p.failoverSlots {
			dynamic = ""
			parameters = fmt.Sprintf(`sync_replication_slots: "on", synchronized_standby_slots: "%s,%s"`,
				others[0].name, others[1].name)
		}
		m.write(t, "patroni.yml", fmt.Sprintf(patroniConfig, m.name, m.ip, dcs.ip, bin, m.dir, dynamic, parameters))
		p.start(m)
		fmt.Fprintf(&servers, "  server %s %s:5432\n", m.name, m.ip)
	}

	p.balancer = p.lan.add("haproxy")
	p.balancer.start(t, append(haproxy, "-db", "-f", p.balancer.write(t, "haproxy.cfg", `global
  maxconn 200
listen primary
  bind :5432
  timeout connect 5s
  timeout check 5s
  timeout client 1h
  timeout server 1h
  option httpchk GET /primary
  default-server check port 8008 inter 1s fall 3 rise 1 on-marked-down shutdown-sessions
`+servers.String()))...)
	return p, p.dbMachines
}

func (p *patroniCluster) start(m *dbMember) {
	p.t.Helper()
	m.awaitOff(p.t)
	// After a crash, the PID in this file may belong to another process of the new PID namespace.
	must(p.t, os.RemoveAll(filepath.Join(m.dir, "data/postmaster.pid")))
	m.process = m.start(p.t, p.python, "-m", "patroni", "patroni.yml")
}

func (p *patroniCluster) source() string {
	return fmt.Sprintf("{postgres: {url: 'postgres://postgres@%s:5432/postgres'}}", p.balancer.ip)
}

// call sends a request to a member's REST API. Any status but 200 is an error.
func (p *patroniCluster) call(ctx context.Context, m *dbMember, method, path, body string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+m.ip+":8008"+path, strings.NewReader(body))
	if err != nil {
		return err
	}

	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req) // ignores HTTP_PROXY
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("member %s: %s: status %d: %s", m.name, path, resp.StatusCode, text)
	}
	return err
}

func (p *patroniCluster) role(ctx context.Context, m *dbMember) (bool, error) {
	if p.call(ctx, m, http.MethodGet, "/primary", "") == nil {
		return true, m.expect(ctx, "SELECT pg_is_in_recovery()", "f")
	}
	return false, errors.Join(p.call(ctx, m, http.MethodGet, "/replica", ""),
		m.expect(ctx, "SELECT status FROM pg_stat_wal_receiver", "streaming"))
}

// prepare waits for the standbys' copies of the slot. A former primary may keep an invalidated
// slot instead, which blocks the copy, so only the first fault can rely on them.
func (p *patroniCluster) prepare() (primary *dbMember, portable bool) {
	p.t.Helper()

	usable := "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'kafkasync_shop' " +
		"AND NOT temporary AND wal_status <> 'lost'"
	if p.failoverSlots {
		usable += " AND invalidation_reason IS NULL"
	}
	began := time.Now()
	p.await(func(ctx context.Context) error {
		primary = nil
		var problems, missing error
		for _, m := range p.members {
			writable, err := p.role(ctx, m)
			if writable {
				primary = m
				// A copy persists only once the original has advanced, which needs a new snapshot.
				_, err = m.query(ctx, "CHECKPOINT")
			}
			problems = errors.Join(problems, err)
			missing = errors.Join(missing, m.expect(ctx, usable, "1"))
		}

		sleep(p.t, time.Second)
		portable = missing == nil
		switch {
		case primary == nil:
			return errors.Join(errors.New("there is no primary"), problems)
		case p.hadCopies && time.Since(began) > time.Minute:
			p.t.Logf("the slot may not survive: %v", missing)
			return problems
		}
		return errors.Join(problems, missing)
	})
	p.hadCopies = true
	return primary, portable
}

func (p *patroniCluster) switchover(from, to *dbMember) {
	p.t.Helper()
	p.await(func(ctx context.Context) error {
		if p.call(ctx, to, http.MethodGet, "/primary", "") == nil {
			return nil // an earlier request has outlasted its answer
		}
		return p.call(ctx, from, http.MethodPost, "/switchover", fmt.Sprintf(`{"leader": %q, "candidate": %q}`,
			from.name, to.name))
	})
}

func (p *patroniCluster) rejoin(m *dbMember) {
	if !m.alive() {
		p.start(m)
	}
}

func (p *patroniCluster) withholds() string {
	if p.failoverSlots {
		return "synchronized_standby_slots"
	}
	return ""
}
