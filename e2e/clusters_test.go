package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// clusterFaults is the environment variable with the number of faults for each cluster.
const clusterFaults = "E2E_CLUSTER_FAULTS"

// dbCluster is what differs between database clusters. Each has three members.
type dbCluster interface {
	// source returns the pipeline's source, as YAML.
	source() string
	// role asks a member. An error means that the member is no working part of the cluster.
	role(ctx context.Context, m *dbMember) (writable bool, err error)
	// prepare readies the healthy cluster for a fault. It returns the member that kafkasync reads,
	// and whether the pipeline's position is valid on the others.
	prepare() (read *dbMember, portable bool)
	// switchover moves away from a member as an operator would.
	switchover(from, to *dbMember)
	// rejoin brings a member back after a fault. The member's process may have ended.
	rejoin(m *dbMember)
	// withholds returns the setting that stops the server's WAL while a member is missing, or "".
	withholds() string
}

// dbMember is a server of a cluster.
type dbMember struct {
	*lanHost
	process

	dial func(ctx context.Context, h *lanHost) (sqlConn, error)
}

// query runs statements on a new connection, and returns the rows of the last one.
func (m *dbMember) query(ctx context.Context, statements ...string) (rows [][]string, err error) {
	conn, err := m.dial(ctx, m.lanHost)
	if err != nil {
		return nil, fmt.Errorf("member %s: %w", m.name, err)
	}
	defer conn.close(ctx)
	for _, sql := range statements {
		if rows, _, err = conn.run(ctx, sql); err != nil {
			return nil, fmt.Errorf("member %s: %s: %w", m.name, sql, err)
		}
	}
	return rows, nil
}

// expect returns an error unless a query's rows, joined by spaces, are the wanted text.
func (m *dbMember) expect(ctx context.Context, sql, want string) error {
	rows, err := m.query(ctx, sql)
	if got := strings.Join(slices.Concat(rows...), " "); err == nil && got != want {
		return fmt.Errorf("member %s: %s: got %q, want %q", m.name, sql, got, want)
	}
	return err
}

// dbMachines are the hosts of a cluster.
type dbMachines struct {
	t       *testing.T
	lan     *bridgedLAN
	members []*dbMember
	peers   []*lanHost // what a partition cuts a member off from
}

func newDBMachines(t *testing.T, dial func(context.Context, *lanHost) (sqlConn, error)) *dbMachines {
	t.Helper()
	d := &dbMachines{t: t, lan: newLAN(t)}
	for _, name := range []string{"db1", "db2", "db3"} {
		h := d.lan.add(name)
		d.members = append(d.members, &dbMember{lanHost: h, dial: dial})
		d.peers = append(d.peers, h)
	}
	return d
}

// await waits until do succeeds.
func (d *dbMachines) await(do func(ctx context.Context) error) {
	d.t.Helper()
	eventually(d.t, 3*time.Minute, func() string {
		if err := do(d.t.Context()); err != nil {
			return err.Error()
		}
		return ""
	})
}

func (d *dbMachines) others(m *dbMember) []*dbMember {
	return slices.DeleteFunc(slices.Clone(d.members), func(other *dbMember) bool { return other == m })
}

// addresses lists a port of all members, separated by commas.
func (d *dbMachines) addresses(port string) string {
	var all []string
	for _, m := range d.members {
		all = append(all, m.ip+":"+port)
	}
	return strings.Join(all, ",")
}

// Three nodes and a store follow each cluster through its faults, and nobody helps them.
func TestClusters_FollowFailovers(t *testing.T) {
	tier.Set(t, tier.Clusters)
	for _, kind := range []struct {
		name  string
		start func(t *testing.T) (dbCluster, *dbMachines)
	}{
		{"patroni-15", func(t *testing.T) (dbCluster, *dbMachines) { return startPatroni(t, "15") }},
		{"patroni-18", func(t *testing.T) (dbCluster, *dbMachines) { return startPatroni(t, "18") }},
		{"galera-shared-gtids", func(t *testing.T) (dbCluster, *dbMachines) { return startGalera(t, true) }},
		{"galera-own-gtids", func(t *testing.T) (dbCluster, *dbMachines) { return startGalera(t, false) }},
		{"group-replication", startGroupReplication},
	} {
		t.Run(kind.name, func(t *testing.T) {
			f := hurriedBuild.with(os.Getenv(plantedBug))
			binary(t, f) // the compiler would make the cluster miss its timeouts
			r := &clusterRun{rng: rand.New(rand.NewPCG(tier.Seed(t), 1))}
			r.db, r.dbMachines = kind.start(t)
			r.begin(f)

			var deck []memberFault
			for n := range envInt(t, clusterFaults, len(memberFaults())) {
				if len(deck) == 0 {
					deck = memberFaults()
					r.rng.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
				}
				r.round(n, deck[0])
				deck = deck[1:]
			}
		})
	}
}

// memberFault takes a member out of its cluster.
type memberFault struct {
	kind  string // switchover, crash or partition
	spare bool   // it hits a member that kafkasync does not read
}

func memberFaults() []memberFault {
	return []memberFault{
		{kind: "switchover"},
		{kind: "crash"},
		{kind: "partition"},
		{kind: "crash", spare: true},
		{kind: "partition", spare: true},
	}
}

// clusterRun drives a cluster through faults. It verifies each before the next, so that a later
// repair hides no loss.
type clusterRun struct {
	*dbMachines

	db    dbCluster
	rng   *rand.Rand
	nodes *testCluster
	load  *shopLoad
	audit *shopAudit
}

// begin creates the tables, starts the nodes, and waits for the initial load.
func (r *clusterRun) begin(f buildVariant) {
	t := r.t
	t.Helper()
	r.awaitMembers()
	r.exec("CREATE SCHEMA shop", "CREATE TABLE shop.ledger (id INT PRIMARY KEY)",
		"CREATE TABLE shop.items (id INT PRIMARY KEY, n INT NOT NULL)",
		"INSERT INTO shop.items VALUES (-1000, 0)")

	r.load = &shopLoad{connect: func(ctx context.Context) (sqlConn, error) {
		m, err := r.writable(ctx, r.members)
		if err != nil {
			return nil, err
		}
		return m.dial(ctx, m.lanHost)
	}}

	r.audit = newShopAudit(t)
	r.nodes = newTestCluster(t, f, kafkaSection(r.audit.brokers, 1), "")
	r.nodes.text += fmt.Sprintf("stores:\n- {name: cache, table: shop.items, "+
		"query: 'SELECT id, n FROM shop.items', redis: {url: %q, prefix: '%s:'}}\n",
		devtest.Redis(t).URL(), r.audit.prefix)
	for _, id := range nodeIDs {
		r.nodes.rewrite(t, id, fmt.Sprintf(`- name: shop
  source: %s
  tables:
  - {match: shop.items, topic: %[2]s-items, delay: 5s}
  - {match: shop.ledger, topic: %[2]s-ledger, delay: 0}`, r.db.source(), r.audit.prefix))
	}

	r.nodes.start(t, nodeIDs...)
	t.Cleanup(func() {
		if t.Failed() {
			r.nodes.logWarnings(t)
		}
	})
	r.nodes.awaitHealthy(t)

	launch(t, "kafkasync stores", r.nodes.anyNode().newCmd(context.WithoutCancel(t.Context()), "stores"))
	r.nodes.anyNode().awaitFollowing(t)
	stop := r.startLoad()
	r.awaitCommits(5)
	stop()
	r.verify(true)
}

func (r *clusterRun) startLoad() (stop func()) {
	stop = r.load.start(r.t.Context(), rand.New(rand.NewPCG(r.rng.Uint64(), 0)))
	r.t.Cleanup(stop)
	return stop
}

// round injects a fault under load, brings the member back, and verifies the result.
func (r *clusterRun) round(n int, f memberFault) {
	t := r.t
	t.Helper()
	read, portable := r.db.prepare()
	victim := read
	spare := r.others(read)[r.rng.IntN(2)]
	if f.spare {
		victim = spare
	}

	stop := r.startLoad()
	r.awaitCommits(10 + r.rng.IntN(10))
	if n%4 == 0 {
		r.exec(fmt.Sprintf("ALTER TABLE shop.items ADD COLUMN added%d INT", n))
	}

	began := time.Now()
	heal := func() {}
	t.Logf("%s  fault %d: %s of %s, while kafkasync reads %s",
		began.Format(time.TimeOnly), n+1, f.kind, victim.name, read.name)
	switch f.kind {
	case "switchover":
		r.db.switchover(victim, spare)
	case "crash":
		victim.kill(t)
	case "partition":
		heal = r.lan.isolate(victim.lanHost, r.peers)
	}

	r.await(func(ctx context.Context) error {
		_, err := r.writable(ctx, r.others(victim))
		return err
	})
	id := r.awaitCommits(20)
	t.Logf("after %s, the others accept writes", time.Since(began).Round(time.Second))
	r.awaitFlow(id, f.kind != "switchover")
	t.Logf("after %s, changes flow, or status says why not", time.Since(began).Round(time.Second))

	heal()
	r.db.rejoin(victim)
	r.awaitMembers()
	r.awaitCommits(10)
	stop()

	r.verify(!portable && !f.spare)
	t.Logf("after %s, all is verified", time.Since(began).Round(time.Second))
}

// awaitFlow waits until a transaction, or a later one, is published. While a member is missing, the
// server may withhold its WAL instead. Status must then name the setting within 30 seconds.
func (r *clusterRun) awaitFlow(id int, missing bool) {
	r.t.Helper()
	setting := r.db.withholds()
	limit := 3 * time.Minute
	missing = missing && setting != ""
	if missing {
		limit = 30 * time.Second
	}

	eventually(r.t, limit, func() string {
		status := r.status()
		r.audit.readNew()
		if r.audit.newest >= id || missing && strings.Contains(status, setting) {
			return ""
		}
		return fmt.Sprintf("the newest transaction in Kafka is %d, want %d; status:\n%s", r.audit.newest, id, status)
	})
}

// status returns what the status command prints. It fails the test if the pipeline needs a person.
func (r *clusterRun) status() string {
	r.t.Helper()
	sleep(r.t, time.Second) // a process for each poll would starve the servers
	out, errs, _ := r.nodes.anyNode().command(r.t, "status")
	if p, err := r.nodes.anyNode().pipeline(r.t.Context()); err == nil && p.State == "stopped" {
		r.t.Fatalf("the pipeline has stopped:\n%s", out)
	}
	return out + errs
}

// verify waits until the pipeline and the store have caught up and all gaps are closed, and then
// compares Kafka and the store with the database. The load must have stopped.
func (r *clusterRun) verify(mayResend bool) {
	t := r.t
	t.Helper()
	last, _ := r.load.progress()
	r.awaitFlow(last, false)

	eventually(t, 8*time.Minute, func() string { // consecutive repairs of a table are separated by a pause
		status, err := r.nodes.anyNode().fullStatus(t.Context())
		if err != nil || len(status.Gaps) > 0 || status.Cluster.Leader == "" {
			return fmt.Sprintf("got the gaps %+v (%v), want them to close; status:\n%s", status.Gaps, err, r.status())
		}
		return ""
	})

	out, errs, code := r.nodes.anyNode().command(t, "store", "wait", "cache", "--strict", "--timeout", "110s")
	if code != 0 {
		t.Errorf("store wait: got exit status %d, want 0:\n%s%s%s", code, out, errs, r.status())
	}

	items := r.exec("SELECT id, n FROM shop.items")
	problems := r.audit.verdict(r.load.all(), r.exec("SELECT id FROM shop.ledger"), items, mayResend)
	reportProblems(t, append(problems, r.audit.compareStore(items)...))
	if t.Failed() {
		t.Fatalf("status:\n%s", r.status())
	}
}

// writable returns one of the members that accept writes. In Galera, all of them do.
func (r *clusterRun) writable(ctx context.Context, among []*dbMember) (*dbMember, error) {
	problems := errors.New("no member accepts writes")
	for _, i := range rand.Perm(len(among)) {
		writable, err := r.db.role(ctx, among[i])
		if err == nil && writable {
			return among[i], nil
		}
		problems = errors.Join(problems, err)
	}
	return nil, problems
}

// exec runs statements on a member that accepts writes, and returns the rows of the last one.
func (r *clusterRun) exec(statements ...string) [][]string {
	r.t.Helper()
	var m *dbMember
	r.await(func(ctx context.Context) (err error) {
		m, err = r.writable(ctx, r.members)
		return err
	})

	rows, err := m.query(r.t.Context(), statements...)
	must(r.t, err)
	return rows
}

// awaitMembers waits until the cluster is whole.
func (r *clusterRun) awaitMembers() {
	r.t.Helper()
	for _, m := range r.members {
		r.await(func(ctx context.Context) error {
			_, err := r.db.role(ctx, m)
			return err
		})
	}
}

// awaitCommits waits for n more transactions, and returns the ID of the last one.
func (r *clusterRun) awaitCommits(n int) (id int) {
	r.t.Helper()
	want := len(r.load.all()) + n
	r.await(func(context.Context) (err error) {
		id, err = r.load.progress()
		if id < want {
			return errors.Join(fmt.Errorf("the load is at transaction %d, want %d", id, want), err)
		}
		return nil
	})
	return id
}
