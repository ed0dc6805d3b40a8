// Package roster remembers the consumer groups, finds those that have lost messages, and rebuilds
// them: it has all rows of their topics sent to them again.
//
// The leader polls the groups, and passes each result to Roster.Update (update.go). sighting.go and
// loss.go compare a poll with the one before, entry.go is what Raft stores of a group, rebuild.go
// decides when a rebuild is due, and rebuilder.go starts its backfills. truncates.go does the same
// for a topic whose tables are all dropped, and skip.go for a backlog that an operator skips.
package roster

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

// The bounds of the roster in Raft. Further groups and topics are not remembered.
const (
	maxGroups = 1000
	maxTopics = 20_000 // of all groups together
)

// Store keeps the roster in the cluster. It is implemented by *raftstate.Node.
type Store interface {
	ConfirmLeadership(ctx context.Context) error
	Consumers() string
	SaveConsumers(ctx context.Context, encoded string) error
	RowCount(pipeline, table string) source.RowCount
}

// Roster remembers the consumer groups and their topics, and reports a group that can no longer read
// one of its unread messages. Kafka keeps no trace of that: the lag vanishes with the offsets or
// the messages, and most clients then skip ahead in silence. Once such a group runs, the Roster has
// all rows resent to it.
type Roster struct {
	LastingAfter time.Duration // may be changed before the first poll

	store        Store
	newRebuilder func() rebuilder // for one poll
	log          *slog.Logger

	editing wait.Mutex
	seen    map[string]*sighting // the groups of the last poll; only the polling goroutine uses it
	last    kafka.GroupListing   // that poll itself
}

type entrySet map[string]entry

// New returns the Roster of the groups that read the topics of some pipelines.
func New(store Store, peers cluster.Peers, pipelines supervisor.Pipelines, log *slog.Logger) *Roster {
	newRebuilder := func() rebuilder { return &pipelineRebuilder{peers: peers, pipelines: pipelines} }
	return &Roster{LastingAfter: LastingAfter, store: store, newRebuilder: newRebuilder, log: log}
}

// load returns the stored entries. A corrupt value counts as empty, and later polls refill it.
func (r *Roster) load() entrySet {
	entries := entrySet{}
	if json.Unmarshal([]byte(r.store.Consumers()), &entries) != nil || entries == nil {
		return entrySet{}
	}
	return entries
}

// edit changes the stored entries.
func (r *Roster) edit(ctx context.Context, change func(entrySet)) error {
	r.editing.Lock()
	defer r.editing.Unlock()

	// A new leader may not have applied its predecessor's last edit yet.
	if err := r.store.ConfirmLeadership(ctx); err != nil {
		return err
	}

	entries := r.load()
	before, err := json.Marshal(entries)
	if err != nil {
		return err
	}

	change(entries)
	after, err := json.Marshal(entries)
	if err != nil || bytes.Equal(before, after) {
		return err
	}

	if len(entries) == 0 {
		after = nil
	}
	return r.store.SaveConsumers(ctx, string(after))
}

// Names returns the remembered groups.
func (r *Roster) Names() []string { return slices.Sorted(maps.Keys(r.load())) }

// EndTerm forgets the last poll when this node stops leading. Offsets from one term must not be
// compared with those of a later one, because the consumers read on in between.
func (r *Roster) EndTerm() { r.seen, r.last = nil, kafka.GroupListing{} }

// Expired returns the groups that have lost offsets or unread messages, sorted by name.
func (r *Roster) Expired() (found []api.ExpiredConsumer) {
	entries := r.load()
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if e := entries[name]; !e.Expired.IsZero() {
			found = append(found, e.report(name))
		}
	}
	return found
}

// Forget implements 'consumer forget'.
func (r *Roster) Forget(ctx context.Context, name string) (api.Result, error) {
	known := false
	err := r.edit(ctx, func(entries entrySet) {
		var e entry
		if e, known = entries[name]; known {
			e.retire(time.Now().UTC())
			entries[name] = e
		}
	})
	if err != nil {
		return api.Result{}, cluster.RefusalIfNoLeader(err)
	}

	if !known {
		what := "the nodes do not remember a consumer group " + name + ", so they will not report it"
		return api.Result{}, api.Refuse(api.NotFound, what, "", "if the name is wrong, 'kafkasync status' shows the groups")
	}

	return api.Result{
		Done: true,
		Text: "Consumer " + name + " is no longer reported, unless it runs and then loses offsets or messages again. " +
			"No further rows are resent.",
	}, nil
}
