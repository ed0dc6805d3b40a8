package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/source"
)

// whereShown begins a sentence for those who gave a command, whether in a shell or in a browser.
const whereShown = "The status page and 'kafkasync store list' show"

// storeCommand is one 'kafkasync store' command, with what the leader knows about the store.
type storeCommand struct {
	api.ManageStore
	leader     *Leader
	known      record.Record
	live       record.Reports
	conditions condition.Set
}

// ExecuteStoreCommand executes a store command. Every command except drop only changes the Raft
// state, and a store process does the rest.
func (l *Leader) ExecuteStoreCommand(ctx context.Context, o api.ManageStore) (api.Result, error) {
	all := l.records.Stores()
	if all[o.Store] == "" {
		names := slices.Sorted(maps.Keys(all))
		fix := "'kafkasync store list' shows the stores; a new store appears only after 'kafkasync stores' has loaded it from the config file"
		return api.Result{}, api.Refuse(api.NotFound, "there is no store "+o.Store, "", typo.DidYouMean(o.Store, names, fix))
	}

	l.awaitFirstReport(ctx, o.Store)
	if o.Do == "drop" {
		if err := l.awaitRemovedStoreStopped(ctx, o.Store); err != nil {
			return api.Result{}, err
		}

		// Only then is a store known to have no process.
		wait.Poll(ctx, cluster.LeaderPollInterval, func() bool {
			return l.stores.HeardFromAll() || l.stores.InConfig(o.Store) || !cluster.IsLeader(l.records.Status())
		})
	}
	if err := cluster.RequireLeader(l.records); err != nil {
		return api.Result{}, err
	}

	live := l.stores.Live(o.Store)
	defer l.stores.Lock(o.Store)()

	known, err := l.stores.Record(o.Store)
	if err != nil || known.NewestGeneration() == nil {
		return api.Result{}, cmp.Or(err, api.Refuse(api.NotFound, "store "+o.Store+" was dropped", "", ""))
	}

	command := &storeCommand{o, l, known, live, l.Reporter.Describe(o.Store, &known, nil).Conditions}

	do := map[string]func(context.Context) (api.Result, error){
		"rebuild": command.rebuild,
		"verify":  command.startVerification,
		"retry":   command.retryRejectedDocuments,
		"adopt":   command.adopt,
		"drop":    command.drop,
	}[o.Do]
	if do == nil {
		return api.Result{}, api.Refuse(api.Invalid, fmt.Sprintf("unknown store command %q", o.Do), "", "use rebuild, verify, retry, adopt or drop")
	}
	return do(ctx)
}

// awaitFirstReport gives the processes of a store time to find a new leader. Until one has
// reported, the store would seem to have no process, and to withhold nothing.
func (l *Leader) awaitFirstReport(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, record.ProcessTimeout/2)
	defer cancel()

	wait.Poll(ctx, cluster.LeaderPollInterval, func() bool {
		live := l.stores.Live(name)
		return len(live) > 0 || l.stores.HeardFromAll()
	})
}

// applyUnlessDryRun applies edit to the record, unless the command is a dry run, and returns text
// as the result.
func (s *storeCommand) applyUnlessDryRun(ctx context.Context, text string, edit func(*record.Record)) (api.Result, error) {
	if s.DryRun {
		return api.Result{Text: text}, nil
	}

	stalled := cmp.Or(s.conditions.OfKind(condition.PipelineStopped), s.conditions.OfKind(condition.PipelineWaits))
	switch {
	case s.Do == "drop":
	case s.known.IsPaused():
		text += " The store is paused: the command takes effect after '" + api.ResumeStoreCommand(s.Store) + "'."
	case len(s.live) == 0:
		text += " No process is running the store: the command takes effect once 'kafkasync stores' runs."
	case stalled != nil:
		text += " The store's pipeline is not running: the command completes only once it runs again."
	case s.Do == "verify" && s.conditions.OfKind(condition.Fails) != nil:
		text += " The store is waiting: the verification completes only once that problem is fixed."
	}

	_, err := s.leader.stores.UpdateLocked(ctx, s.Store, edit)
	return api.Result{Done: err == nil, Text: text}, err
}

func (s *storeCommand) rebuild(ctx context.Context) (api.Result, error) {
	text := "Store %s is being reindexed into a new index. " +
		"Until the new index is complete, searches use the current index, which stays up to date."
	if d := &s.known.NewestGeneration().Definition; d.Queue {
		text = "The ids of all rows will be resent to the consumers of store %s."
	} else if d.InPlace {
		text = "All documents of store %s will be rewritten. Documents that the query does not return will then be deleted, " +
			"even if the delete guard is withholding their deletes."
		if targets.IsRedisPrefix(d.Place) {
			text += " Keys that the store has not written stay, unless they have the id of a row."
		}
	}

	if s.known.Next != nil {
		text = "The store was already loading: that progress is discarded, and the load starts over. " + text
	}

	return s.applyUnlessDryRun(ctx, fmt.Sprintf(text, s.Store)+" "+whereShown+" the progress.", func(r *record.Record) {
		newest := r.NewestGeneration()
		newest.OrderRebuild()
		r.StartReindexIfNeeded(newest.Definition, time.Now())
	})
}

func (s *storeCommand) startVerification(ctx context.Context) (api.Result, error) {
	switch {
	case len(s.live) > 0 && !s.live[0].Verifiable:
		return api.Result{}, api.Refuse(api.Conflict, "the documents of store "+s.Store+" cannot be read back from its target", "",
			"this kind of target cannot be verified; to resend all documents instead: kafkasync store rebuild "+s.Store)
	case s.conditions.OfKind(condition.Paused) != nil:
		return api.Result{}, api.Refuse(api.Conflict, "store "+s.Store+" is paused", "", api.ResumeStoreCommand(s.Store))
	case s.known.Live == nil:
		return api.Result{}, api.Refuse(api.Conflict, "store "+s.Store+" is still loading", "", "try again when the initial load is "+
			"complete; 'kafkasync store list' shows the progress")
	}

	text := "Store " + s.Store + " is being verified against its query"
	if s.Repair {
		text += ", and each difference is repaired, even if the delete guard is withholding its delete"
	}
	text += ". " + whereShown + " the result."

	if c := s.conditions.OfKind(condition.FailingTenants); c != nil && !c.Next {
		text += " The result omits " + human.DescribeTenants(c.Tenants) + ", for which the query fails."
	}

	id := 0
	result, err := s.applyUnlessDryRun(ctx, text, func(r *record.Record) {
		id = r.StartVerification(s.Repair, time.Now().UTC().Truncate(time.Millisecond)).ID
	})
	result.Verification = id
	return result, err
}

// retryRejectedDocuments implements 'store retry': it schedules an immediate retry of the documents
// that the target has rejected. The Raft state keeps at most record.MaxListedRejections of their
// IDs. If more were rejected, the command discards the IDs, and resendIfTooManyRejections covers
// all rows instead.
func (s *storeCommand) retryRejectedDocuments(ctx context.Context) (api.Result, error) {
	text := fmt.Sprintf("Store %s has no rejected documents.", s.Store)
	for _, gen := range s.known.ActiveGenerations() {
		switch {
		case gen.MoreRejected:
			text = fmt.Sprintf("Store %s has too many rejected documents to retry individually, so all rows of %s are loaded again.",
				s.Store, gen.Definition.Table)
		case len(gen.Rejected) > 0:
			text = fmt.Sprintf("The rejected documents of store %s will be retried. %s any that are still rejected.", s.Store, whereShown)
		case gen.IsRetryingAllRows():
			text = fmt.Sprintf("Store %s is already loading all rows of %s again.", s.Store, gen.Definition.Table)
		}
	}

	return s.applyUnlessDryRun(ctx, text, func(r *record.Record) {
		for _, gen := range r.ActiveGenerations() {
			gen.Retried = time.Time{}
			if gen.MoreRejected {
				gen.Rejected = nil
			}
		}
	})
}

// awaitRemovedStoreStopped lets 'store drop' follow 'reload' at once. A process never reports that
// it has stopped a store, so its last report has to expire. The wait also ends once a process
// still runs the store record.ProcessTimeout after the reload.
func (l *Leader) awaitRemovedStoreStopped(ctx context.Context, name string) error {
	return wait.Until(ctx, func() (bool, error) {
		seen := l.stores.LastSeen(name)
		deadline := l.stores.ReloadedAt().Add(record.ProcessTimeout)
		return seen.IsZero() || seen.After(deadline) || l.stores.InConfig(name), nil
	})
}

// drop deletes the record of a store that was removed from the config file. The documents stay,
// because the target's address is no longer known.
func (s *storeCommand) drop(ctx context.Context) (api.Result, error) {
	if c := s.conditions.OfKind(condition.InvalidConfig); c != nil {
		return api.Result{}, api.Refuse(api.Conflict, "store "+s.Store+" may still be in use: "+c.What, "", c.Fix)
	}
	if s.conditions.OfKind(condition.Removed) == nil {
		return api.Result{}, api.Refuse(api.Conflict,
			"store "+s.Store+" is still in the config file of this node or of a running store process", "",
			"remove the store from the config file, and run 'kafkasync reload'; in a cluster, also send SIGHUP to each 'kafkasync stores' process")
	}

	generations := s.known.Retired
	for _, gen := range s.known.ActiveGenerations() {
		generations = append(generations, gen.Name)
	}
	if !s.DryRun {
		if err := s.leader.allowOverwritingTarget(ctx, s.Store, ""); err != nil {
			return api.Result{}, err
		}
		s.cleanUpGenerations(ctx, generations)
	}

	text := fmt.Sprintf("kafkasync stops tracking store %s and deletes its consumer groups. The store's documents remain (%s), "+
		"but are no longer updated. Delete them if they are not needed.",
		s.Store, strings.Join(s.known.Places(targets.Locate), "; "))
	remark, left := s.leftoverSQL()
	result, err := s.applyUnlessDryRun(ctx, text+remark, func(r *record.Record) { *r = record.Record{} })
	result.Left = left
	return result, err
}

// cleanUpGenerations cancels the backfills of generations and deletes their consumer groups.
// Failures are only logged, because backfills finish and groups expire eventually.
func (s *storeCommand) cleanUpGenerations(ctx context.Context, generations []string) {
	var errs []error
	for i := range s.leader.pipelines {
		errs = append(errs, s.leader.cancelBackfills(ctx, s.Store, generations, &s.leader.pipelines[i]))
	}
	for _, generation := range generations {
		errs = append(errs, s.leader.deleteConsumerGroup(ctx, s.Store, generation))
	}

	if err := errors.Join(errs...); err != nil {
		s.leader.log.WarnContext(ctx, "a backfill or a consumer group of a dropped store could not be removed yet", "store", s.Store, "err", err)
	}
}

// adopt implements 'store adopt', which approves the first of a store's holds.
func (s *storeCommand) adopt(ctx context.Context) (api.Result, error) {
	holds := s.known.Holds(s.conditions, s.live)
	if s.Only != nil {
		return s.approveDeletes(ctx, holds)
	}
	if len(holds) == 0 {
		return api.Result{}, api.Refuse(api.Conflict, "store "+s.Store+" is not waiting for a confirmation", "",
			"'kafkasync store list' shows the state of the store")
	}

	hold := holds[0]
	text := fmt.Sprintf("This approves %s. %s", hold.Kind, s.effectOf(hold))

	switch {
	case hold.Kind == record.HoldOwner && s.leader.cfg.Ephemeral:
		return api.Result{}, api.Refuse(api.Conflict, "an ephemeral run never replaces a normal run's documents", "",
			"give store "+s.Store+" its own index or prefix in the config file")
	case hold.Kind == record.HoldAlias && s.leader.cfg.Ephemeral:
		return api.Result{}, api.Refuse(api.Conflict, "an ephemeral run takes no alias from another index", "",
			"give store "+s.Store+" its own index and aliases in the config file")
	case hold.Kind == record.HoldOwner && !s.DryRun:
		err := s.leader.allowOverwritingTarget(ctx, s.Store, s.known.Next.Definition.Place)
		return api.Result{Done: err == nil, Text: text}, err
	}

	return s.applyUnlessDryRun(ctx, text, func(r *record.Record) { r.Approve(hold, time.Now().UTC().Truncate(time.Millisecond)) })
}

// effectOf tells the operator what happens once a hold is approved.
func (s *storeCommand) effectOf(hold record.Hold) string {
	switch hold.Kind {
	case record.HoldOwner:
		d := &s.known.Next.Definition
		effect := "Searches switch to the new index once it is complete. The other owner's index is kept: delete it if it is not needed."
		if d.InPlace {
			effect = "The other owner's data is overwritten, and the other owner can no longer write."
		}
		return fmt.Sprintf("Store %s takes over its target (%s). %s", s.Store, d.Place, effect)
	case record.HoldQuery:
		return "Store " + s.Store + " is being reindexed with the new query. Documents that the new query does not return will be deleted."
	case record.HoldAlias:
		return "Store " + s.Store + " " + hold.Subject + ". Searches switch to the store's index."
	case record.HoldSwitch:
		return "Once the new index of store " + s.Store + " is complete, searches switch to the new index, " +
			"regardless of how many documents it has. " +
			"If an existing index has the same name as the store's alias (the index setting), that index is deleted."
	case record.HoldDeletes, record.HoldResend, record.HoldSweep:
	}

	effect := "Store " + s.Store + " will delete every document that its query does not return, even if this removes most of the documents."
	if c := s.conditions.OfKind(condition.HeldDeletes); c != nil && len(c.Tenants) > 0 {
		effect += " That includes nearly all of " + human.DescribeTenants(c.Tenants) + "."
	}
	return effect
}

// leftoverSQL returns the statements that drop the store's state tables and write functions. There
// are none if another store, such as this one under a new name, may still need those objects.
func (s *storeCommand) leftoverSQL() (remark string, statements []string) {
	own := s.known.NewestGeneration()
	table, ok := targets.TableAt(own.Definition.Place)
	if !ok {
		return "", nil
	}

	prefix := route.BookkeepingTableNamePrefix(source.SplitName(table))
	for name, known := range s.leader.stores.SharedRecords() {
		if gen := known.NewestGeneration(); name != s.Store && gen != nil && gen.Definition.Place == own.Definition.Place {
			return fmt.Sprintf(" The tables and functions %s_* also remain, because store %s may use them.", prefix, name), nil
		}
	}

	const where = " -- in the target's database"
	remark = " The store's state also remains, in the schema " + route.StateSchema + ". Drop that schema after the database's last store."
	return remark, []string{
		fmt.Sprintf("DROP TABLE IF EXISTS %s_fill, %[1]s_versions;", prefix) + where,
		"DO $$ DECLARE f regprocedure; BEGIN FOR f IN SELECT oid FROM pg_proc " +
			"WHERE starts_with(pronamespace::regnamespace || '.' || proname, '" + prefix + "_write_') " +
			"LOOP EXECUTE 'DROP FUNCTION ' || f; END LOOP; END $$;" + where,
	}
}

// TableStores returns the stores of a pipeline that keep state in a Postgres database.
func (l *Leader) TableStores(pipeline string) (names []string) {
	for name, known := range l.stores.SharedRecords() {
		if gen := known.NewestGeneration(); gen != nil && gen.Definition.Pipeline == pipeline {
			if _, ok := targets.TableAt(gen.Definition.Place); ok {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return names
}
