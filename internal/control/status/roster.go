package status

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
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// The bounds of the roster in Raft. Further groups and topics are not remembered.
const (
	maxRoster       = 1000
	maxRosterTopics = 20_000 // of all groups together
)

// RosterStore keeps the roster in the cluster. It is implemented by *raftstate.Node.
type RosterStore interface {
	ConfirmLeadership(ctx context.Context) error
	Consumers() string
	SaveConsumers(ctx context.Context, encoded string) error
}

// Roster remembers the consumer groups and their topics, and reports a group that can no longer read
// one of its unread messages. Kafka keeps no trace of that: the lag vanishes with the offsets or
// the messages, and most clients then skip ahead in silence. Once such a group runs, the Roster has
// all rows resent to it.
type Roster struct {
	store RosterStore
	log   *slog.Logger

	editing wait.Mutex
	seen    map[string]*sighting // the groups of the last poll; only the polling goroutine uses it
}

type rosterEntries map[string]rosterEntry

// NewRoster returns a Roster, which a Collector keeps up to date.
func NewRoster(store RosterStore, log *slog.Logger) *Roster {
	return &Roster{store: store, log: log}
}

// load returns the stored entries. A corrupt value counts as empty, and later polls refill it.
func (r *Roster) load() rosterEntries {
	entries := rosterEntries{}
	if json.Unmarshal([]byte(r.store.Consumers()), &entries) != nil || entries == nil {
		return rosterEntries{}
	}
	return entries
}

// edit changes the stored entries.
func (r *Roster) edit(ctx context.Context, change func(rosterEntries)) error {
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

// names returns the remembered groups.
func (r *Roster) names() []string { return slices.Sorted(maps.Keys(r.load())) }

func (r *Roster) expired() (found []api.ExpiredConsumer) {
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
	err := r.edit(ctx, func(entries rosterEntries) {
		var e rosterEntry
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
