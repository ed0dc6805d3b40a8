package e2e_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// awkwardTenants are names that break careless quoting, splitting or comparing.
func awkwardTenants() []string {
	return []string{"t_a", "t_A", "t_a.products", "t_b-c", `t_"d"`, "t_e'f", "t_g`h", "t_ü i", "t_a,1"}
}

// tenantLedger is what a test has done to its tenants, and so what the target may hold.
type tenantLedger struct {
	mu sync.Mutex
	// marks has the marks of all rows that each name has had. The last is the current one.
	marks map[string][]string
	// whole has the tenants whose first productsPerTenant documents must exist. A tenant's value
	// changes each time that it is added.
	whole map[string]int
	added int
}

func (l *tenantLedger) mark(tenant string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.marks[tenant][len(l.marks[tenant])-1]
}

func (l *tenantLedger) allow(tenant, mark string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.marks[tenant] = append(l.marks[tenant], mark)
}

func (l *tenantLedger) setWhole(tenant string, whole bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.added++
	switch {
	case !whole:
		delete(l.whole, tenant)
	case l.whole[tenant] == 0:
		l.whole[tenant] = l.added
	}
}

// audit reads the target once, and returns the first violation that it finds.
func (l *tenantLedger) audit(ctx context.Context, target tenantTarget) error {
	l.mu.Lock()
	wholeBefore := maps.Clone(l.whole)
	l.mu.Unlock()

	docs, err := target.read(ctx)
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	for id, d := range docs {
		for _, value := range []string{d.Name, d.Category} {
			mark, _, _ := strings.Cut(value, " ")
			if id != tenantDocumentID(d.Tenant, d.ID) || !slices.Contains(l.marks[d.Tenant], mark) {
				return fmt.Errorf("a document holds another tenant's value: %s is %v, want one of the marks %v",
					id, d, l.marks[d.Tenant])
			}
		}
	}

	for tenant, since := range wholeBefore {
		for id := range int64(productsPerTenant) {
			if _, found := docs[tenantDocumentID(tenant, id+1)]; !found && l.whole[tenant] == since {
				return fmt.Errorf("a healthy tenant has lost a document: %s", tenantDocumentID(tenant, id+1))
			}
		}
	}
	return nil
}

// isolationRun is a cluster whose tenants are treated at random.
type isolationRun struct {
	t       *testing.T
	random  *rand.Rand
	db      *tenantDB
	target  tenantTarget
	cluster *testCluster
	ledger  *tenantLedger

	tenants []string // that exist
	created int
}

// E2E_TENANT_ROUNDS=10 is the thorough run.
func TestTenants_NeverMixOrLoseDocuments(t *testing.T) {
	tier.Set(t, tier.Stores)
	for _, flavour := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			r := newIsolationRun(t, flavour)
			r.auditContinuously()
			r.settle("the initial load")

			steps := map[string]func(tenant string){
				"truncate": r.truncate,
				"replace":  r.replace,
				"rename":   r.rename,
				"recreate": r.recreate,
				"revoke":   r.revoke,
			}
			for range envInt(t, "E2E_TENANT_ROUNDS", 1) {
				names := slices.Sorted(maps.Keys(steps))
				fatal := r.random.IntN(len(names))

				for i, n := range r.random.Perm(len(names)) {
					tenant := r.tenants[r.random.IntN(len(r.tenants))]
					r.write()
					steps[names[n]](tenant)
					if i == fatal {
						r.killLeader()
					}
					r.write()
					r.settle(names[n] + " " + tenant)
				}
			}
		})
	}
}

func newIsolationRun(t *testing.T, flavour string) *isolationRun {
	r := &isolationRun{t: t, random: tier.Random(t), db: newTenantDB(t, flavour)}
	r.ledger = &tenantLedger{marks: map[string][]string{}, whole: map[string]int{}}
	r.target = newTenantCache(t, r.db)
	for range len(awkwardTenants()) - 2 {
		r.create(r.unusedName())
	}

	r.cluster = newTestCluster(t, raceBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2), r.db.pipeline())
	r.cluster.text += storesSection("{match: 't_*'}", tenantQuery, r.target.entry)
	for _, id := range nodeIDs {
		r.cluster.rewrite(t, id, r.db.pipeline())
	}

	r.cluster.start(t, nodeIDs...)
	for _, id := range nodeIDs[:2] {
		launch(t, "kafkasync stores", r.cluster.sandboxes[id].newCmd(context.WithoutCancel(t.Context()), "stores"))
	}
	r.cluster.awaitHealthy(t)
	return r
}

func (r *isolationRun) auditContinuously() {
	var done sync.WaitGroup
	r.t.Cleanup(done.Wait)

	ctx := r.t.Context()
	done.Go(func() {
		for wait.For(ctx, 20*time.Millisecond) {
			if err := r.ledger.audit(ctx, r.target); err != nil && ctx.Err() == nil {
				r.t.Error(err)
				return
			}
		}
	})
}

// settle waits until the target equals the database.
func (r *isolationRun) settle(step string) {
	began := time.Now()
	r.await(step, r.db.documents(r.tenants...))
	for _, tenant := range r.tenants {
		r.ledger.setWhole(tenant, true)
	}
	r.t.Logf("%s: equal after %s", step, time.Since(began).Round(100*time.Millisecond))
}

func (r *isolationRun) await(step string, want tenantDocuments) {
	eventually(r.t, 2*time.Minute, func() string {
		if r.t.Failed() {
			r.t.FailNow()
		}
		sleep(r.t, 100*time.Millisecond)

		got, err := r.target.read(r.t.Context())
		must(r.t, err)
		if problem := got.diff(want); problem != "" {
			return step + ": " + problem
		}
		return ""
	})
}

// write changes the same rows in all tenants in one transaction, so that they meet in a batch.
func (r *isolationRun) write() {
	n := r.random.IntN(1000)
	var sql strings.Builder
	for _, tenant := range r.tenants {
		value := fmt.Sprintf("'%s %d'", r.ledger.mark(tenant), n)
		sql.WriteString(r.db.in(tenant,
			fmt.Sprintf("UPDATE $.products SET name = %s WHERE id = %d; ", value, n%productsPerTenant+1)))

		if r.random.IntN(2) == 0 {
			sql.WriteString(r.db.in(tenant,
				fmt.Sprintf("UPDATE $.categories SET name = %s WHERE id = %d; ", value, n%2)))
		}
	}
	r.db.exec("", "BEGIN; "+sql.String()+"COMMIT")
}

func (r *isolationRun) unusedName() string {
	unused := slices.DeleteFunc(awkwardTenants(), func(name string) bool { return slices.Contains(r.tenants, name) })
	return unused[r.random.IntN(len(unused))]
}

func (r *isolationRun) create(tenant string) {
	r.created++
	mark := fmt.Sprintf("m%d", r.created)
	r.ledger.allow(tenant, mark)

	r.db.create(tenant, mark)
	r.tenants = append(r.tenants, tenant)
}

func (r *isolationRun) forget(tenant string) {
	r.ledger.setWhole(tenant, false)
	r.tenants = slices.DeleteFunc(r.tenants, func(name string) bool { return name == tenant })
}

// addExtraRows gives a tenant documents that no later row overwrites.
func (r *isolationRun) addExtraRows(tenant string) {
	r.db.exec(tenant, fmt.Sprintf("DELETE FROM $.products WHERE id > %d", productsPerTenant))
	r.db.insertProducts(tenant, r.ledger.mark(tenant), productsPerTenant+1, 300)
	r.await("more rows for "+tenant, r.db.documents(r.tenants...))
}

func (r *isolationRun) truncate(tenant string) {
	r.addExtraRows(tenant)
	r.ledger.setWhole(tenant, false)

	r.db.exec(tenant, "TRUNCATE $.products")
	r.db.insertProducts(tenant, r.ledger.mark(tenant), 1, productsPerTenant)
}

// replace drops a tenant, and creates another.
func (r *isolationRun) replace(tenant string) {
	r.addExtraRows(tenant)
	r.create(r.unusedName())

	r.forget(tenant)
	r.db.drop(tenant)
}

func (r *isolationRun) recreate(tenant string) {
	r.addExtraRows(tenant)

	r.forget(tenant)
	r.db.drop(tenant)
	r.create(tenant)
}

func (r *isolationRun) rename(tenant string) {
	r.addExtraRows(tenant)
	to := r.unusedName()
	r.ledger.allow(to, r.ledger.mark(tenant))

	r.forget(tenant)
	r.db.rename(tenant, to)
	r.tenants = append(r.tenants, to)
}

// revoke hides a tenant for a while. It must keep its documents, and the others must get theirs.
func (r *isolationRun) revoke(tenant string) {
	r.settle("before the revoke")
	kept := r.db.documents(tenant)
	r.db.revoke(tenant)

	r.write()
	want := r.db.documents(r.tenants...)
	maps.Copy(want, kept)
	r.await("while "+tenant+" is revoked", want)

	r.cluster.anyNode().mustRun(r.t, "store", "wait", "products", "--timeout", "100s")
	r.cluster.anyNode().command(r.t, "store", "verify", "products", "--repair")
	r.await("after a repair while "+tenant+" is revoked", want)
	r.db.grant(tenant)
}

func (r *isolationRun) killLeader() {
	leader := r.cluster.leader(r.t)
	r.cluster.kill(r.t, leader)
	r.write()
	r.cluster.start(r.t, leader)
}
