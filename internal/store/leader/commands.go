package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/typo"
)

// storeCommand is an operator's command about a store that the cluster remembers.
type storeCommand struct {
	api.SteerStore
	leader *Leader
	known  record.Record
	living []record.Report
}

// Steer carries out a command about a store. All but drop only change its record, and a process does the rest.
func (s *Leader) Steer(ctx context.Context, o api.SteerStore) (api.Result, error) {
	if err := cluster.RequireLeading(s.records); err != nil {
		return api.Result{}, err
	}
	all := s.records.Stores()
	if all[o.Store] == "" {
		names := slices.Sorted(maps.Keys(all))
		fix := "'kafkasync store list' shows the stores; a new store appears only after 'kafkasync stores' has loaded it from the config file"
		return api.Result{}, api.Refuse(api.NotFound, "there is no store "+o.Store, "", typo.Fix(o.Store, names, fix))
	}
	h, living := s.of(o.Store, nil)
	h.changing.Lock()
	defer h.changing.Unlock()
	known, err := recordOf(s.records.Stores()[o.Store])
	if err != nil || known.Newest() == nil {
		return api.Result{}, cmp.Or(err, api.Refuse(api.NotFound, "store "+o.Store+" was dropped", "", ""))
	}
	command := &storeCommand{o, s, known, living}
	do := map[string]func(context.Context) (api.Result, error){
		"rebuild": command.rebuild, "verify": command.verify, "retry": command.retry, "adopt": command.adopt, "drop": command.drop,
	}[o.Do]
	if do == nil {
		return api.Result{}, api.Refuse(api.Invalid, fmt.Sprintf("unknown store command %q", o.Do), "", "use rebuild, verify, retry, adopt or drop")
	}
	return do(ctx)
}

// done stores a change of the record, unless the command is a dry run.
func (o *storeCommand) done(ctx context.Context, text string, edit func(*record.Record)) (api.Result, error) {
	if o.DryRun {
		return api.Result{Text: text}, nil
	}
	if len(o.living) == 0 && o.Do != "drop" {
		text += " No process is running the store: the command takes effect once 'kafkasync stores' runs."
	}
	_, err := o.leader.change(ctx, o.Store, edit)
	return api.Result{Done: err == nil, Text: text}, err
}

func (o *storeCommand) rebuild(ctx context.Context) (api.Result, error) {
	text := "Store %s is being reindexed into a new index. Until the new index is complete, searches use the current index, which stays up to date."
	if d := &o.known.Newest().Definition; d.Queue {
		text = "The ids of all rows will be resent to the consumers of store %s."
	} else if d.InPlace {
		text = "All documents of store %s will be rewritten. Documents that the query does not return will then be deleted."
	}
	return o.done(ctx, fmt.Sprintf(text, o.Store)+" 'kafkasync store list' shows the progress.", func(r *record.Record) {
		newest := r.Newest()
		newest.Outdated = record.Ordered
		r.Want(newest.Definition, time.Now())
	})
}

func (o *storeCommand) verify(ctx context.Context) (api.Result, error) {
	switch {
	case len(o.living) > 0 && !o.living[0].Verifiable:
		return api.Result{}, api.Refuse(api.Conflict, "the documents of store "+o.Store+" cannot be read back from its target", "",
			"this kind of target cannot be verified; to resend all documents instead: kafkasync store rebuild "+o.Store)
	case o.known.Served == nil:
		return api.Result{}, api.Refuse(api.Conflict, "store "+o.Store+" is still loading", "", "try again when the initial load is "+
			"complete; 'kafkasync store list' shows the progress")
	}
	id := 0
	result, err := o.done(ctx, fmt.Sprintf("Store %s is being verified against its query. 'kafkasync store list' "+
		"shows the result.", o.Store), func(r *record.Record) {
		id = r.Verify(o.Repair, time.Now().UTC().Truncate(time.Millisecond)).ID
	})
	result.Verification = id
	return result, err
}

// retry has the refused documents loaded again. If a fill does not list all of them, it forgets those that it lists: see resendRejected.
func (o *storeCommand) retry(ctx context.Context) (api.Result, error) {
	text := fmt.Sprintf("Store %s has no rejected documents.", o.Store)
	for _, f := range o.known.Fills() {
		switch {
		case f.MoreRefused:
			text = fmt.Sprintf("Store %s has too many rejected documents to retry individually, so all rows of %s are resent.",
				o.Store, f.Definition.Table)
		case len(f.Refused) > 0:
			text = fmt.Sprintf("The rejected documents of store %s are being retried. 'kafkasync store list' shows any that are still rejected.", o.Store)
		}
	}
	return o.done(ctx, text, func(r *record.Record) {
		for _, f := range r.Fills() {
			if f.Retried = (time.Time{}); f.MoreRefused {
				f.Refused = nil
			}
		}
	})
}

// adopt lifts the hold that status displays. Without a hold, adopt approves a resend or a new index
// in advance.
func (o *storeCommand) adopt(ctx context.Context) (api.Result, error) {
	if o.awaitsTakeover() {
		return o.takeOver(ctx)
	}
	if at := slices.IndexFunc(o.living, func(r record.Report) bool { return r.Shrinks }); at >= 0 {
		text := fmt.Sprintf("Store %s is being reindexed with the new query. Documents that the new query does not return will be deleted.", o.Store)
		return o.done(ctx, text, func(r *record.Record) { r.Adopted = o.living[at].Definition.Hash })
	}
	text := fmt.Sprintf("Store %s will delete every document that its query does not return, even if this removes most of the documents.", o.Store)
	f, served, held := o.known.Newest(), o.known.Served, o.leader.holdOf(o.Store, &o.known) != nil
	switch {
	case !held && served != nil && served.Passes.Held() > 0:
		return o.done(ctx, text, func(r *record.Record) { r.AdoptPasses(time.Now().UTC().Truncate(time.Millisecond)) })
	case served != nil && served.Resending && (f == served || held && !served.Adopt && served.Stage == record.Filling):
		f = served
	case f == served || f.Definition.InPlace && !held:
		return api.Result{}, api.Refuse(api.Conflict, "store "+o.Store+" is not waiting for a confirmation", "",
			"'kafkasync store list' shows the state of the store")
	case !f.Definition.InPlace:
		text = fmt.Sprintf("Once the new index of store %s is complete, searches switch to the new index, regardless of how many documents it has. "+
			"If an existing index has the same name as the store's alias (the index setting), that index is deleted.", o.Store)
	}
	return o.done(ctx, text, func(r *record.Record) {
		if same := r.Fill(f.Name); same != nil {
			same.Adopt = true
		}
	})
}

// holdOf returns the error of a fill that waits for 'store adopt'; nil if no fill does.
func (s *Leader) holdOf(name string, known *record.Record) *kafkasync.Fault {
	h, living := s.of(name, nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	// An error outlives its 'store adopt' until the next report.
	foreign := known.Next != nil && !s.mayTakeOver(name, known)
	adopted := known.Newest() != nil && known.Newest().Adopt
	if hold, ok := errors.AsType[record.HoldError](h.lastError); ok && !adopted {
		return hold.Fault
	}
	for _, r := range living {
		if r.Shrinks && known.Adopted != r.Definition.Hash || r.Held && !r.Shrinks && !adopted || r.Foreign && foreign {
			return r.LastError
		}
	}
	return nil
}

// drop forgets a store that has left the file. Nobody knows the address of its target any more, so the documents stay.
func (o *storeCommand) drop(ctx context.Context) (api.Result, error) {
	if len(o.living) > 0 || o.leader.inFile(o.Store) {
		return api.Result{}, api.Refuse(api.Conflict, "store "+o.Store+" is still in the config file of this node or of a running store process", "",
			"remove the store from the config file, and run 'kafkasync reload'; in a cluster, also send SIGHUP to each 'kafkasync stores' process")
	}
	fills := o.known.Former
	for _, f := range o.known.Fills() {
		fills = append(fills, f.Name)
	}
	if !o.DryRun {
		if err := o.leader.allowTakeover(ctx, o.Store, ""); err != nil {
			return api.Result{}, err
		}
		o.endFills(ctx, fills)
	}
	text := fmt.Sprintf("kafkasync stops tracking store %s and deletes its consumer groups. The store's documents remain (%s), "+
		"but are no longer updated. Delete them if they are not needed.", o.Store, o.known.Newest().Definition.Place)
	return o.done(ctx, text, func(r *record.Record) { *r = record.Record{} })
}

// endFills ends the backfills and the consumer groups of fills. What it cannot end, ends by itself some time later.
func (o *storeCommand) endFills(ctx context.Context, fills []string) {
	var errs []error
	for i := range o.leader.pipelines {
		errs = append(errs, o.leader.cancelRows(ctx, o.Store, fills, &o.leader.pipelines[i]))
	}
	for _, fill := range fills {
		errs = append(errs, o.leader.deleteGroup(ctx, o.Store, fill))
	}
	if err := errors.Join(errs...); err != nil {
		o.leader.log.WarnContext(ctx, "a backfill or a consumer group of a dropped store could not be removed yet", "store", o.Store, "err", err)
	}
}
