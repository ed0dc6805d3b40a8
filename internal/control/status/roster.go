package status

import (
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

// maxRoster bounds the groups in Raft. Further ones are not remembered.
const maxRoster = 1000

// RosterStore keeps the roster in the cluster. It is implemented by *raftstate.Node.
type RosterStore interface {
	ConfirmLeadership(ctx context.Context) error
	Consumers() string
	SaveConsumers(ctx context.Context, encoded string) error
}

// Roster remembers the consumer groups of the topics, because Kafka forgets an idle group together
// with its lag. The consumer would then start as a new one, and skip what it has missed.
type Roster struct {
	store  RosterStore
	groups Groups
	log    *slog.Logger

	editing wait.Mutex
	seen    map[string]*sighting // the groups of the last poll; only update uses it
}

// rosterEntry is stored as JSON. It holds no offsets, so a healthy group causes no writes.
type rosterEntry struct {
	Expired  time.Time `json:"expired,omitzero"`  // when its offsets were found missing
	Returned time.Time `json:"returned,omitzero"` // when it was found with offsets again
	Retired  time.Time `json:"retired,omitzero"`  // when 'consumer forget' ran; cleared by later activity
}

type rosterEntries map[string]rosterEntry

// NewRoster returns a Roster, which a Collector keeps up to date.
func NewRoster(store RosterStore, groups Groups, log *slog.Logger) *Roster {
	return &Roster{store: store, groups: groups, log: log}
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

	before := r.load()
	after := maps.Clone(before)
	change(after)
	if maps.Equal(before, after) {
		return nil
	}

	encoded, err := json.Marshal(after)
	if err != nil {
		return err
	}
	return r.store.SaveConsumers(ctx, string(encoded))
}

func (r *Roster) expired() (found []api.ExpiredConsumer) {
	entries := r.load()
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if e := entries[name]; !e.Expired.IsZero() {
			found = append(found, api.ExpiredConsumer{Group: name, Since: e.Expired, Returned: !e.Returned.IsZero()})
		}
	}
	return found
}

// Forget implements 'consumer forget'.
func (r *Roster) Forget(ctx context.Context, name string) (api.Result, error) {
	known := false
	err := r.edit(ctx, func(entries rosterEntries) {
		if _, known = entries[name]; known {
			entries[name] = rosterEntry{Retired: time.Now().UTC()}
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
		Text: "Expired offsets of consumer " + name + " are no longer reported, unless it runs and then loses them again. " +
			"No rows are resent.",
	}, nil
}
