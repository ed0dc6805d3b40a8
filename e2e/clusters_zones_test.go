package e2e_test

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// zones is a cluster whose three nodes, two store processes and servers each have a host. Packets
// between them can vanish without a reset, which no proxy can imitate.
type zones struct {
	*dbMachines

	db      *dbMember
	blocked string // counts the sessions of a client IP that are blocked in a write
	hosts   map[string]*lanHost
	nodes   *testCluster
	stores  map[string]process
	brokers string
	cache   *goredis.Client
	prefix  string // of the topics and keys
	n       int    // the last value written to the items
}

const zoneRows = 24 // some in each partition

// Prints the pause that each fault causes. Every limit here is far above the pause, and below the
// time for which the fault would last by itself.
func TestClusters_Zones(t *testing.T) {
	tier.Set(t, tier.Clusters)

	databases := []struct {
		name  string
		start func(*zones) (source string)
	}{
		{"postgres", (*zones).startPostgres},
		{"mysql", func(z *zones) string {
			return z.startMySQL(devstack.ComponentMySQL,
				"gtid_mode = ON\nenforce_gtid_consistency = ON\nloose_mysqlx = OFF\n")
		}},
		{"mariadb", func(z *zones) string { return z.startMySQL(devstack.ComponentMariaDB, "binlog_format = ROW\n") }},
	}

	for _, database := range databases {
		t.Run(database.name, func(t *testing.T) {
			z := newZones(t)
			source := database.start(z)
			z.createTables()
			z.startProcesses(z.configText(source))

			for _, fault := range z.faults() {
				z.heal()
				z.awaitSteadyState()

				pause := fault.run()
				t.Logf("PAUSE %s: %s: %.1f s", database.name, fault.name, pause.Seconds())
			}
			z.nodes.logWarnings(t) // a pause is longer if an earlier handover's holding time still lasts
		})
	}
}

type zoneFault struct {
	name string
	run  func() (pause time.Duration)
}

func (z *zones) faults() []zoneFault {
	return []zoneFault{
		{"the leader loses the database", z.leaderLosesDatabase},
		{"a store process loses the database", func() time.Duration { return z.storeLoses("s1", "db") }},
		{"a store process loses the target", func() time.Duration { return z.storeLoses("s2", "redis") }},
		{"the leader's path to the database drops large packets", z.leaderLosesLargePackets},
		{"the leader vanishes in a large transaction", z.leaderVanishesInLargeTransaction},
		{"the leader vanishes with a message in flight", z.leaderVanishesWithMessageInFlight},
		{"a store process vanishes during a load, and its lock stays for", z.storeVanishesDuringLoad},
	}
}

func newZones(t *testing.T) *zones {
	t.Helper()
	binary(t, plainBuild) // the compiler would make the cluster miss its timeouts
	devtest.InstallComponents(t, devstack.ComponentKafka, devstack.ComponentNftables)

	z := &zones{
		dbMachines: &dbMachines{t: t, lan: newLAN(t)},
		hosts:      map[string]*lanHost{},
		stores:     map[string]process{},
		prefix:     devtest.Topic(t),
	}
	for _, name := range []string{"a", "b", "c", "s1", "s2", "db", "kafka", "redis"} {
		z.hosts[name] = z.lan.add("to-" + name)
	}
	z.nft("add table bridge zones; add chain bridge zones lost { type filter hook forward priority 0; }")

	z.startKafka()
	z.startRedis()
	return z
}

func (z *zones) startKafka() {
	host := z.hosts["kafka"]
	front := host.ip + ":9092"

	broker, err := devstack.StartKafka(z.t.Context(), devstack.KafkaConfig{Fronts: []string{front}})
	must(z.t, err)
	z.t.Cleanup(func() { must(z.t, broker.Close()) })

	host.forward(z.t, front, broker.BrokerAddrForProxy(front))
	z.brokers = broker.Brokers()
}

func (z *zones) startRedis() {
	host := z.hosts["redis"]
	address := devtest.Redis(z.t).Addr()
	host.forward(z.t, host.ip+":6379", address)

	z.cache = goredis.NewClient(&goredis.Options{Addr: address})
	z.t.Cleanup(func() { noError(z.t, z.cache.Close()) })
}

func (z *zones) startPostgres() string {
	devtest.InstallComponents(z.t, devstack.PostgresComponent("15"))
	bin, err := devstack.PostgresBinDir("15")
	must(z.t, err)

	z.db = &dbMember{lanHost: z.hosts["db"], dial: dialPostgres}
	z.db.start(z.t, "sh", "-c", `"$0/initdb" -N -D data -U postgres -A trust -E UTF8 --locale=C &&
		echo host all all samenet trust >> data/pg_hba.conf &&
		exec "$0/postgres" -D data -h "$1" -k "" -c wal_level=logical -c fsync=off -c dynamic_shared_memory_type=sysv`,
		bin, z.db.ip)

	z.blocked = "SELECT count(*) FROM pg_stat_activity WHERE client_addr = '%s' AND wait_event = 'ClientWrite'"
	return fmt.Sprintf("{postgres: {url: 'postgres://postgres@%s/postgres'}}", z.db.ip)
}

func (z *zones) startMySQL(flavour devstack.Component, settings string) string {
	devtest.InstallComponents(z.t, flavour)
	z.db = &dbMember{lanHost: z.hosts["db"], dial: dialMySQL}
	daemon, err := devstack.PrepareMySQL(z.t.Context(), flavour, z.db.dir)
	must(z.t, err)

	z.members = []*dbMember{z.db}
	server := &binlogCluster{z.dbMachines, string(flavour), map[*dbMember]devstack.MySQLDaemon{z.db: daemon}}
	server.configure(z.db, 1, "", settings)
	server.start(z.db)

	z.blocked = "SELECT COUNT(*) FROM information_schema.processlist WHERE host LIKE '%s:%%' " +
		"AND command <> 'Sleep' AND time > 1"
	return server.source()
}

func (z *zones) exec(statements ...string) [][]string {
	z.t.Helper()
	rows, err := z.db.query(z.t.Context(), statements...)
	must(z.t, err)
	return rows
}

func (z *zones) createTables() {
	z.await(func(ctx context.Context) error { return z.db.expect(ctx, "SELECT 1", "1") })

	z.exec("CREATE SCHEMA shop", "CREATE TABLE shop.items (id INT PRIMARY KEY, n INT NOT NULL)",
		"CREATE TABLE shop.wide (id INT PRIMARY KEY, n INT NOT NULL)",
		"CREATE TABLE shop.bulk (id INT PRIMARY KEY, pad TEXT)")
	for id := range zoneRows {
		z.exec(fmt.Sprintf("INSERT INTO shop.items VALUES (%d, 0)", id),
			fmt.Sprintf("INSERT INTO shop.wide VALUES (%d, 0)", id))
	}
}

// configText returns the config file of all processes, without data_dir.
func (z *zones) configText(source string) string {
	var nodes []string
	for _, id := range nodeIDs {
		nodes = append(nodes, fmt.Sprintf("{id: %s, raft: '%s:7400', http: '%[2]s:7480'}", id, z.hosts[id].ip))
	}

	return fmt.Sprintf(`http: {token: %s}
cluster: {nodes: [%s]}
kafka: {brokers: ['%s:9092'], topics: {partitions: 4}}
pipelines:
- name: shop
  source: %s
  tables:
  - {match: shop.items, topic: %[5]s, payload: [id, n], delay: 0}
  - {match: shop.*, delay: 0}
stores:
- {name: cache, table: shop.items, query: 'SELECT id, n FROM shop.items', redis: {url: 'redis://%[6]s', prefix: '%[5]s:'}}
- {name: wide, table: shop.wide, query: "SELECT id, repeat('x', n) AS body FROM shop.wide", redis: {url: 'redis://%[6]s', prefix: '%[5]s-wide:'}}
`, operatorToken, strings.Join(nodes, ", "), z.hosts["kafka"].ip, source, z.prefix, z.hosts["redis"].ip)
}

// startProcesses starts the nodes, and then the store processes.
func (z *zones) startProcesses(config string) {
	z.nodes = &testCluster{sandboxes: map[string]*sandbox{}, nodes: map[string]*node{}}
	for _, id := range nodeIDs {
		p, s := z.launchOn(id, config, "run", "--node", id)
		z.nodes.sandboxes[id] = s
		z.nodes.nodes[id] = &node{p, s}
		z.nodes.ran = append(z.nodes.ran, z.nodes.nodes[id])
	}
	z.nodes.awaitHealthy(z.t)

	for _, name := range []string{"s1", "s2"} {
		z.stores[name], _ = z.launchOn(name, config, "stores")
	}
}

// launchOn runs kafkasync in the network namespace of a host.
func (z *zones) launchOn(name, config string, args ...string) (process, *sandbox) {
	host := z.hosts[name]
	s := &sandbox{
		binary: binary(z.t, plainBuild),
		dir:    host.dir,
		http:   host.ip + ":7480",
		file:   host.write(z.t, "kafkasync.yaml", config+"data_dir: "+filepath.Join(host.dir, "data")),
	}

	line := slices.Concat([]string{"--target", host.pid, "--net", s.binary}, args, []string{"-c", s.file})
	cmd := exec.CommandContext(context.WithoutCancel(z.t.Context()), "nsenter", line...)
	return launch(z.t, name, cmd), s
}

func (z *zones) nft(script string) {
	z.t.Helper()
	out, err := exec.CommandContext(z.t.Context(), "nsenter", "--target", z.lan.bridge.pid,
		"--net", "nft", script).CombinedOutput()
	if err != nil {
		z.t.Fatalf("nft %s: %v: %s", script, err, out)
	}
}

// sever drops the packets that meet a condition between a host and the others, in both directions.
// The test still reaches every host.
func (z *zones) sever(name, condition string, others ...string) {
	z.t.Helper()
	var script strings.Builder
	for _, other := range others {
		fmt.Fprintf(&script,
			"add rule bridge zones lost ip saddr %[1]s ip daddr %[2]s %[3]s drop; "+
				"add rule bridge zones lost ip saddr %[2]s ip daddr %[1]s %[3]s drop;",
			z.hosts[name].ip, z.hosts[other].ip, condition)
	}
	z.nft(script.String())
}

func (z *zones) vanish(name string) {
	z.sever(name, "", "a", "b", "c", "s1", "s2", "db", "kafka", "redis")
}

func (z *zones) heal() { z.nft("flush chain bridge zones lost") }

func (z *zones) status() string {
	out, errs, _ := z.nodes.anyNode().command(z.t, "status")
	return out + errs
}

// awaitSteadyState waits until both store processes have partitions of both stores.
func (z *zones) awaitSteadyState() {
	z.t.Helper()
	z.nodes.awaitHealthy(z.t)
	eventually(z.t, 3*time.Minute, func() string {
		sleep(z.t, time.Second)
		status, err := z.nodes.anyNode().status(z.t.Context())
		if err != nil || len(status.Stores) != 2 || status.Stores[0].Processes+status.Stores[1].Processes != 4 {
			return fmt.Sprintf("got the stores %+v and %v, want two processes for each", status.Stores, err)
		}
		return missingText("status", z.status(), "All is well")
	})

	sleep(z.t, 7*time.Second) // for the rebalance, which status does not show
	z.awaitChange(time.Now())
}

// awaitChange updates all items, and returns how long after began the store has them.
func (z *zones) awaitChange(began time.Time) time.Duration {
	z.t.Helper()
	z.n++
	z.exec(fmt.Sprint("UPDATE shop.items SET n = ", z.n))
	eventually(z.t, 90*time.Second, func() string {
		for id := range zoneRows {
			got, err := z.cache.Get(z.t.Context(), fmt.Sprint(z.prefix, ":", id)).Result()
			if want := fmt.Sprintf(`{"id":%d,"n":%d}`, id, z.n); got != want {
				return fmt.Sprintf("got the document %s and %v, want %s", got, err, want)
			}
		}
		return ""
	})
	return time.Since(began)
}

func (z *zones) leaderLosesDatabase() time.Duration {
	z.sever(z.nodes.leader(z.t), "", "db")
	return z.awaitChange(time.Now())
}

func (z *zones) storeLoses(name, server string) time.Duration {
	z.sever(name, "", server)
	pause := z.awaitChange(time.Now())
	eventually(z.t, 30*time.Second, func() string {
		return missingText("status", z.status(), fmt.Sprintf("/%d/", z.stores[name].PID()), "handed")
	})
	return pause
}

func (z *zones) leaderLosesLargePackets() time.Duration {
	z.sever(z.nodes.leader(z.t), "ip length > 1400", "db")
	began := time.Now()
	z.exec("INSERT INTO shop.bulk VALUES (-1, repeat('x', 1800))") // too short to be compressed
	return z.awaitChange(began)
}

func (z *zones) leaderVanishesInLargeTransaction() time.Duration {
	leader := z.nodes.leader(z.t)
	z.exec(fmt.Sprintf("INSERT INTO shop.bulk SELECT (a.id * %[1]d + b.id) * %[1]d + c.id, repeat('x', 1500) "+
		"FROM shop.items a, shop.items b, shop.items c", zoneRows))
	z.vanish(leader)
	return z.awaitChange(time.Now())
}

// The old leader's socket holds an update that must not arrive behind the newer ones.
func (z *zones) leaderVanishesWithMessageInFlight() time.Duration {
	leader := z.nodes.leader(z.t)
	z.sever(leader, "", "kafka")
	z.exec("UPDATE shop.items SET n = -1")
	sleep(z.t, 500*time.Millisecond)
	z.vanish(leader)

	pause := z.awaitChange(time.Now())
	sleep(z.t, 10*time.Second) // twice the time for which a deposed leader may deliver

	before := endOffsets(z.t, z.brokers, z.prefix)
	z.heal()
	eventually(z.t, 2*time.Minute, func() string {
		out, err := exec.CommandContext(z.t.Context(), "nsenter", "--target", z.hosts[leader].pid,
			"--net", "ss", "-Htn", "state", "fin-wait-1").CombinedOutput()
		if err != nil || len(out) > 0 {
			return fmt.Sprintf("got the error %v or closed sockets that still send, want neither:\n%s", err, out)
		}
		return ""
	})

	sleep(z.t, time.Second) // for the broker to append what has arrived
	readBetween(z.t, z.brokers, before, endOffsets(z.t, z.brokers, z.prefix), func(r *kgo.Record) {
		z.t.Errorf("got the record %s from the deposed leader, want none", r.Value)
	})
	return pause
}

func (z *zones) storeVanishesDuringLoad() time.Duration {
	blocked := func() bool { return z.exec(fmt.Sprintf(z.blocked, z.hosts["s1"].ip))[0][0] != "0" }
	// A quota lets the connection open, and the query start. The rest of the result is lost.
	z.nft(fmt.Sprintf("add rule bridge zones lost ip saddr %s ip daddr %s quota over 300 kbytes drop",
		z.db.ip, z.hosts["s1"].ip))
	z.exec("UPDATE shop.wide SET n = 2000000")
	devtest.Until(z.t, time.Minute, "the database is blocked in a write to s1", blocked)

	z.vanish("s1")
	began := time.Now()
	z.stores["s1"].kill(z.t)
	devtest.Until(z.t, 45*time.Second, "the database has ended the session", func() bool {
		sleep(z.t, 200*time.Millisecond)
		return !blocked()
	})
	return time.Since(began)
}
