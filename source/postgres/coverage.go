package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/findings"
)

const (
	refreshEvery = 2 * time.Second  // the shortest pause between two calls of refresh, and so how late a new table is noticed
	retryEvery   = 30 * time.Second // pause before a table that could not be covered is tried again
)

// Causes of a gap, as an operator reads them.
const (
	causeLate        = "capture of the table began later, and earlier changes were not published"
	causeInterrupted = "the table was temporarily missing from the publication, or the publication temporarily omitted some operations"
)

// reconciler keeps the registered coverage in step with the tables of the database and with
// the publication. It compares them when the log is opened, and every few seconds while it is read.
//
// A table stays registered as covered until the reconciler finds its coverage interrupted. It is
// registered only once all its changes are known to be published. So changes of a table are
// missing only where a gap is registered, even after a crash at any point.
type reconciler struct {
	source *Source
	memory *register
	// origin is where reading starts. Its server and timeline are those of all positions of this run.
	origin place

	last inventory // of the last refresh
	// reconciled holds the entries that were last compared with the registered coverage.
	reconciled  []entry
	shape       string                // inventory.shape of the same comparison
	joining     map[string]*candidate // by membership
	problems    map[string]error      // by table: why it is not covered, as of the last call of examine
	unfit       map[string]bool       // published tables that cannot be covered
	skipped     *skippedTables
	retryAt     time.Time     // when to try again to cover the remaining tables
	refreshTook time.Duration // how long the last refresh read the catalog
	// confirmed returns the LSN before which no run reads the log again; nil while the stream is being opened.
	confirmed func() pglogrepl.LSN
	rewrites  rewrites
}

func (s *Source) newReconciler(memory source.Memory) *reconciler {
	shared := &register{Memory: memory}
	return &reconciler{
		source: s, memory: shared, joining: map[string]*candidate{}, problems: map[string]error{}, unfit: map[string]bool{},
		skipped: &skippedTables{
			source: s, memory: shared, lookup: &lookup{conn: s.conn}, skipped: map[uint32]bool{}, gaveUp: map[uint32]uint64{},
			lost: lostRows{tables: map[string]string{}, readable: map[uint32]bool{}},
		},
	}
}

// register is the pipeline's state in Raft. The reconciler and the stream change it at the same time.
type register struct {
	source.Memory

	mu sync.Mutex // held while the coverage is stored, so that addGaps cannot bring an older one back
}

// Cover is described at source.Register.
func (r *register) Cover(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.Memory.Cover(ctx, covered, gaps)
}

// addGaps stores gaps, and leaves the coverage as it is.
func (r *register) addGaps(ctx context.Context, gaps []source.Gap) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.Memory.Cover(ctx, r.Covered(), gaps)
}

// open reads tables and publication for the first time. It returns the published tables, and an error if
// the log does not hold what the pipeline covers.
func (k *reconciler) open(ctx context.Context, conn *pgx.Conn, at place) ([]table, error) {
	k.origin = at
	k.resumeRewrites()
	k.loadKeys()
	oldest, err := oldestTransaction(ctx, conn)
	if err != nil {
		return nil, err
	}
	if err := k.noteRewrites(ctx, conn, oldest); err != nil {
		return nil, err
	}
	inv, err := takeInventory(ctx, conn, k.source.cfg.Publication)
	if err != nil {
		return nil, err
	}
	found, err := k.examine(ctx, conn, &inv)
	if err != nil {
		return nil, err
	}
	if err := k.reconcile(ctx, conn, &inv); err != nil {
		return nil, err
	}
	reconciled, shape := inv.entries, inv.shape
	published, err := k.publish(ctx, conn, &inv, found)
	if err != nil {
		return nil, err
	}
	// A pipeline without rules has no tables once its last store is dropped. It keeps reading, or its slot would retain WAL.
	if len(published) == 0 && (len(k.problems) > 0 || source.HasRules(k.source.selector)) {
		return nil, k.nothingFit()
	}
	k.last, k.reconciled, k.shape = inv, reconciled, shape
	k.storeUncovered()
	return published, nil
}

// publish adds the missing tables to the publication. It returns the tables whose
// changes the server sends from then on.
func (k *reconciler) publish(ctx context.Context, conn *pgx.Conn, inv *inventory, found []table) ([]table, error) {
	if err := k.registerKeys(ctx, conn, found); err != nil {
		return nil, err
	}
	if err := k.add(ctx, conn, inv, found); err != nil {
		return nil, err
	}
	published := slices.DeleteFunc(found, func(t table) bool {
		e := inv.byName(t.Name)
		return e == nil || !e.Published || k.unfit[t.Name]
	})
	return published, k.source.requireVisible(inv.publication, published)
}

// nothingFit returns the error for a pipeline without any table that can be published.
func (k *reconciler) nothingFit() error {
	if len(k.problems) == 0 {
		return k.source.nothingMatches()
	}
	var errs []error
	for _, table := range slices.Sorted(maps.Keys(k.problems)) {
		doing, fault := kafkasync.FaultOf(k.problems[table])
		fault.Class = kafkasync.Wait
		errs = append(errs, fmt.Errorf("%s%w", doing, &fault))
	}
	return errors.Join(errs...)
}

// refresh reads tables and publication again, and registers what has changed. An error that is a Fault of
// class Wait or Stop must end the stream; any other is an error of the connection.
func (k *reconciler) refresh(ctx context.Context, conn *pgx.Conn) error {
	began := time.Now()
	oldest, err := oldestTransaction(ctx, conn)
	if err != nil {
		return err
	}
	inv, err := takeInventory(ctx, conn, k.source.cfg.Publication)
	k.refreshTook = time.Since(began)
	if err != nil {
		return err
	}
	if now := time.Now(); k.changed(&inv) || k.due(&inv, now) {
		k.retryAt = now.Add(retryEvery)
		if err := k.revise(ctx, conn, &inv); err != nil {
			return err
		}
	}
	if err := k.noteRewrites(ctx, conn, oldest); err != nil {
		return err
	}
	k.last = inv
	k.source.coverageReadAt.Store(&began)
	err = k.join(ctx, conn)
	k.storeUncovered()
	return err
}

// revise updates coverage and publication after the tables or the publication have changed.
func (k *reconciler) revise(ctx context.Context, conn *pgx.Conn, inv *inventory) error {
	found, err := k.examine(ctx, conn, inv)
	if err != nil {
		return err
	}
	if err := k.reconcile(ctx, conn, inv); err != nil {
		return err
	}
	reconciled, shape := inv.entries, inv.shape // publish may replace them with later ones, which the next refresh reconciles
	if _, err := k.publish(ctx, conn, inv, found); err != nil {
		return err
	}
	k.reconciled, k.shape = reconciled, shape
	return nil
}

// changed reports whether tables or publication differ from the last comparison, or the publication is missing or incomplete.
func (k *reconciler) changed(inv *inventory) bool {
	return inv.publication == nil || inv.publication.requireComplete() != nil || inv.shape != k.shape || !slices.Equal(inv.entries, k.reconciled)
}

// due reports whether it is time to try again to publish the captured tables that are not in the publication.
// The inventory does not show whether the reason for that, such as a missing privilege, is gone.
func (k *reconciler) due(inv *inventory, now time.Time) bool {
	return now.After(k.retryAt) && slices.ContainsFunc(inv.entries, func(e entry) bool {
		return !e.Published && k.source.selector.Captures(e.Name)
	})
}

// reconcile compares the registered coverage with the inventory, and registers the differences. It returns a Fault
// if the publication is missing or leaves out operations.
func (k *reconciler) reconcile(ctx context.Context, conn *pgx.Conn, inv *inventory) error {
	if inv.publication == nil {
		return publicationGone(k.source.cfg.Publication)
	}
	incomplete := inv.publication.requireComplete()
	before := k.rotated(inv, k.memory.Covered())
	var after []source.Coverage
	var errs []error
	for _, c := range before {
		c, stays, err := k.compare(ctx, c, inv, incomplete == nil)
		if err != nil {
			errs = append(errs, err)
		}
		if stays {
			after = append(after, c)
		}
	}
	if len(errs) > 0 {
		return errors.Join(append(errs, incomplete)...)
	}
	after, gaps, err := k.completeNames(ctx, conn, before, k.withTopics(inv, before, after))
	if err != nil {
		return err
	}
	after = source.ForgetDropped(after, time.Now())
	if !slices.Equal(before, after) {
		if err := k.memory.Cover(ctx, after, gaps); err != nil {
			return err
		}
		k.skipped.invalidate() // rows of a table that is no longer covered may have to be skipped
		k.release(ctx, conn, before)
	}
	return incomplete
}

// compare returns the coverage of one table as it has to be registered now, and whether the table stays
// registered. complete is false if the publication leaves out operations.
func (k *reconciler) compare(ctx context.Context, c source.Coverage, inv *inventory, complete bool) (_ source.Coverage, stays bool, _ error) {
	membership, _ := splitID(c.ID)
	e := inv.byID(membership)
	if e == nil || c.Until != "" {
		e = inv.byName(c.Table) // another table may have taken the name of a dropped one
	}
	log := k.source.log
	_, dropped := c.Dropped()
	switch {
	case e == nil && dropped:
		return c, true, nil
	case e == nil: // its entry also has the order of its key, for rows of it that are still in the log
		log.InfoContext(ctx, "a captured table was dropped", "table", c.Table)
		if known, ok := k.source.selector.(topics); ok {
			known.Release(c.Table)
		}
		return c.Drop(time.Now(), k.origin.logStart()), true, nil
	case dropped && !k.source.selector.Captures(e.Name):
		return c, false, nil
	case !k.source.selector.Captures(e.Name):
		if e.Name != c.Table {
			log.WarnContext(ctx, "a captured table was renamed, and no table rule matches its new name; its changes are no longer published",
				"table", c.Table, "now", e.Name)
			return c, false, nil
		}
		if rules, ok := k.source.selector.(releasing); ok && rules.Releases(c.Table) {
			log.InfoContext(ctx, "a table is no longer captured, because no store depends on it", "table", c.Table)
			return c, false, nil
		}
		if err := k.requireRule(c.Table); err != nil {
			return c, true, err
		}
		log.WarnContext(ctx, "a previously captured table now matches a rule with skip: true; its changes are no longer published",
			"table", c.Table)
		return c, false, nil
	case c.Until != "": // it stays left out until the table has joined again
		return c, true, nil
	case e.Membership != membership || !complete:
		c.Until = k.origin.logStart()
		log.WarnContext(ctx, "changes of a table may have been missed because the publication changed; all its rows will be resent",
			"table", c.Table)
		return c, true, nil
	}
	if c.Table != e.Name {
		log.WarnContext(ctx, "a captured table was renamed; its messages go to the topic of its new name, unless its rule names a topic", "table", c.Table, "now", e.Name)
		if first := cmp.Or(k.source.former[e.OID], c.Table); first == e.Name {
			delete(k.source.former, e.OID)
		} else {
			k.source.former[e.OID] = first
		}
		c.Table = e.Name
	}
	return c, true, nil
}

// position returns the position of an LSN on the server and timeline of this run.
func (k *reconciler) position(lsn pglogrepl.LSN) source.Position {
	at := k.origin
	at.lsn = lsn
	return at.position()
}

// requireRule refuses to skip changes of a covered table that no rule mentions any
// more: mostly its rule was mistyped or lost, and once the position has moved, its
// changes are lost.
func (k *reconciler) requireRule(table string) error {
	book, ok := k.source.selector.(findings.Rules)
	if ok && book.Mentions(table) {
		return nil
	}
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: table + " is captured by this pipeline, but no longer matches any rule in the config file",
		Risk: "changes of this table",
		Fix: fmt.Sprintf("restore the table's rule, or stop capturing the table: kafkasync table forget %s %s (or add the rule {match: %s, "+
			"skip: true})",
			namePlace, table, table),
	}
}

// add adds new tables to the publication. A table that cannot be added must not hold up
// the others, or their log would fill the server's disk: it stays uncovered, and the
// reason is logged once.
func (k *reconciler) add(ctx context.Context, conn *pgx.Conn, inv *inventory, found []table) error {
	clear(k.unfit)
	registered := k.memory.Covered()
	unfit, covered := k.source.unfit(inv.publication, tablesOf(registered, inv.has), found), coveredMemberships(registered)
	fit, added := map[uint32]bool{}, false
	for i := range found {
		t := &found[i]
		e, err := inv.byName(t.Name), unfit[t.Name]
		switch {
		case e == nil:
		case e.Published && covered[e.Membership]:
			// The application's updates of it may fail already, and only its owner can fix that. publish reports other problems.
			err = k.source.requirePublishable(inv.publication, t)
		case e.Published:
			k.unfit[t.Name], fit[t.OID] = err != nil, err == nil
		case err == nil:
			err = extend(ctx, conn, inv.publication, []table{*t})
			fit[t.OID], added = err == nil, added || err == nil
		default:
			err = thenPublish(err, inv.publication, t)
		}
		if err != nil && ctx.Err() != nil {
			return err
		}
		if err != nil && k.problems[t.Name] == nil { // one is recorded already if the table could not be taken out of the publication
			k.logProblem(ctx, t.Name, err)
		}
	}
	k.skipped.setFit(fit)
	k.source.logged.prune(k.problems)
	if !added {
		return nil
	}
	now, err := takeInventory(ctx, conn, k.source.cfg.Publication)
	if err != nil {
		return err
	}
	// The next refresh finds other changes since inv was taken: it compares with the entries of before.
	now.lsn = inv.lsn
	*inv = now
	if now.publication == nil {
		return errors.New("the publication was dropped while a table was being added")
	}
	return nil
}

// logProblem records why a table is not covered, and logs it unless that was logged before.
func (k *reconciler) logProblem(ctx context.Context, table string, err error) {
	k.problems[table] = err
	if k.source.logged.record(table, err.Error()) {
		k.source.log.WarnContext(ctx, "a table matches a rule, but some of its changes cannot be published", "table", table, "err", err)
	}
}
