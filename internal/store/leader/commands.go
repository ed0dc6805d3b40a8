package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/typo"
)

// storeOrder is an operator's order about a store that the cluster remembers.
type storeOrder struct {
	api.SteerStore
	leader *Leader
	known  record.Record
	living []record.Report
}

// Steer carries out an order about a store. All but drop only change its record, and a process does the rest.
func (s *Leader) Steer(ctx context.Context, o api.SteerStore) (api.Result, error) {
	if err := cluster.RequireLeading(s.records); err != nil {
		return api.Result{}, err
	}
	all := s.records.Stores()
	if all[o.Store] == "" {
		names := slices.Sorted(maps.Keys(all))
		fix := "a store is known once 'kafkasync stores' has run with it: 'kafkasync store list' shows them"
		return api.Result{}, api.Refuse(api.NotFound, "there is no store "+o.Store, "", typo.Fix(o.Store, names, fix))
	}
	h, living := s.of(o.Store, nil)
	h.changing.Lock()
	defer h.changing.Unlock()
	known, err := recordOf(s.records.Stores()[o.Store])
	if err != nil || known.Newest() == nil {
		return api.Result{}, cmp.Or(err, api.Refuse(api.NotFound, "store "+o.Store+" was dropped", "", ""))
	}
	order := &storeOrder{o, s, known, living}
	do := map[string]func(context.Context) (api.Result, error){
		"rebuild": order.rebuild, "verify": order.verify, "retry": order.retry, "adopt": order.adopt, "drop": order.drop,
	}[o.Do]
	if do == nil {
		return api.Result{}, api.Refuse(api.Invalid, fmt.Sprintf("a store cannot be told to %q", o.Do), "", "say rebuild, verify, retry, adopt or drop")
	}
	return do(ctx)
}

// done stores a change of the record, unless the order is a dry run.
func (o *storeOrder) done(ctx context.Context, text string, edit func(*record.Record)) (api.Result, error) {
	if o.DryRun {
		return api.Result{Text: text}, nil
	}
	if len(o.living) == 0 && o.Do != "drop" {
		text += " No process keeps the store now: it begins once 'kafkasync stores' runs."
	}
	_, err := o.leader.change(ctx, o.Store, edit)
	return api.Result{Done: err == nil, Text: text}, err
}

func (o *storeOrder) rebuild(ctx context.Context) (api.Result, error) {
	text := "Store %s is filled into a new index. Searches go to the present one, which stays current, until the new one is complete."
	if d := &o.known.Newest().Definition; d.Queue {
		text = "The consumers of store %s get the ids of all rows again."
	} else if d.InPlace {
		text = "All documents of store %s are written again, and then those are deleted that the query does not return."
	}
	return o.done(ctx, fmt.Sprintf(text, o.Store)+" 'kafkasync store list' shows how far that is.", func(r *record.Record) {
		newest := r.Newest()
		newest.Outdated = record.Ordered
		r.Want(newest.Definition, time.Now())
	})
}

func (o *storeOrder) verify(ctx context.Context) (api.Result, error) {
	switch {
	case len(o.living) > 0 && !o.living[0].Verifiable:
		return api.Result{}, api.Refuse(api.Conflict, "the documents of store "+o.Store+" cannot be read back from its target", "",
			"to send all of them again: kafkasync store rebuild "+o.Store)
	case o.known.Served == nil:
		return api.Result{}, api.Refuse(api.Conflict, "store "+o.Store+" is still being filled", "", "try again once 'kafkasync store list' shows that it follows its table")
	}
	id := 0
	result, err := o.done(ctx, fmt.Sprintf("Store %s is compared with its query. 'kafkasync store list' shows the result.", o.Store), func(r *record.Record) {
		id = r.Verify(o.Repair, time.Now().UTC().Truncate(time.Millisecond)).ID
	})
	result.Verification = id
	return result, err
}

// retry has the refused documents loaded again. If a fill does not list all of them, it forgets those that it lists: see resendRefused.
func (o *storeOrder) retry(ctx context.Context) (api.Result, error) {
	text := fmt.Sprintf("Store %s has no refused documents.", o.Store)
	for _, f := range o.known.Fills() {
		switch {
		case f.MoreRefused:
			text = fmt.Sprintf("Store %s has refused more documents than it lists, so all rows of %s are sent to it again.", o.Store, f.Definition.Table)
		case len(f.Refused) > 0:
			text = fmt.Sprintf("The refused documents of store %s are loaded again. 'kafkasync store list' shows those that it still refuses.", o.Store)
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

func (o *storeOrder) adopt(ctx context.Context) (api.Result, error) {
	if at := slices.IndexFunc(o.living, func(r record.Report) bool { return r.Shrinks }); at >= 0 {
		text := fmt.Sprintf("Store %s is filled with its new query, and the documents that this query does not return are deleted.", o.Store)
		return o.done(ctx, text, func(r *record.Record) { r.Adopted = o.living[at].Definition.Hash })
	}
	if served := o.known.Served; served != nil && served.Resending && o.known.Next == nil {
		text := fmt.Sprintf("Once all rows are resent to store %s, the documents that its query does not return are deleted, however many they are.", o.Store)
		return o.done(ctx, text, func(r *record.Record) {
			if r.Served != nil {
				r.Served.Adopt = true
			}
		})
	}
	if next := o.known.Next; next == nil || next.Definition.InPlace {
		return api.Result{}, api.Refuse(api.Conflict, "store "+o.Store+" has no new index that could take the place of another", "", "'kafkasync store list' shows what it does")
	}
	text := fmt.Sprintf("Once the new index of store %s is complete, it takes the place of whatever is searched now, however many documents either has. "+
		"An index that has the very name of index: in the file is deleted then.", o.Store)
	return o.done(ctx, text, func(r *record.Record) {
		if r.Next != nil {
			r.Next.Adopt = true
		}
	})
}

// drop forgets a store that has left the file. Nobody knows the address of its target any more, so the documents stay.
func (o *storeOrder) drop(ctx context.Context) (api.Result, error) {
	if len(o.living) > 0 || o.leader.inFile(o.Store) {
		return api.Result{}, api.Refuse(api.Conflict, "store "+o.Store+" is still in the file of this node, or of a process that runs", "",
			"take it out of the file, and reload or restart the nodes and 'kafkasync stores'")
	}
	fills := o.known.Former
	for _, f := range o.known.Fills() {
		fills = append(fills, f.Name)
	}
	if !o.DryRun {
		o.endFills(ctx, fills)
	}
	text := fmt.Sprintf("The cluster forgets store %s, and deletes its consumer groups. Its documents stay (%s), and nobody keeps them current: "+
		"delete them if nobody needs them.", o.Store, o.known.Newest().Definition.Place)
	return o.done(ctx, text, func(r *record.Record) { *r = record.Record{} })
}

// endFills ends the backfills and the consumer groups of fills. What it cannot end, ends by itself some time later.
func (o *storeOrder) endFills(ctx context.Context, fills []string) {
	var errs []error
	for i := range o.leader.pipelines {
		errs = append(errs, o.leader.cancelRows(ctx, o.Store, fills, &o.leader.pipelines[i]))
	}
	for _, fill := range fills {
		errs = append(errs, o.leader.deleteGroup(ctx, o.Store, fill))
	}
	if err := errors.Join(errs...); err != nil {
		o.leader.log.WarnContext(ctx, "a backfill or a consumer group of a dropped store stays for now", "store", o.Store, "err", err)
	}
}
