package record

// Cost is the time that a store has spent, in seconds. Concurrent statements and writes add up.
type Cost struct {
	Changes float64 `json:"changes_seconds"` // in the database, loading changed documents
	Lookups float64 `json:"lookups_seconds"` // in the database, finding the affected documents
	Loads   float64 `json:"loads_seconds"`   // in the database, for initial loads and reindexes
	Passes  float64 `json:"passes_seconds"`  // in the database, for passes and verifications
	Target  float64 `json:"target_seconds"`  // in the target

	// Replica is the part of the time in the database that was spent on the read replica.
	Replica float64 `json:"replica_seconds,omitempty"`
}

// Database returns the time in the database.
func (c Cost) Database() float64 { return c.Changes + c.Lookups + c.Loads + c.Passes }

// Plus returns the sum of two costs.
func (c Cost) Plus(d Cost) Cost {
	return Cost{
		c.Changes + d.Changes,
		c.Lookups + d.Lookups,
		c.Loads + d.Loads,
		c.Passes + d.Passes,
		c.Target + d.Target,
		c.Replica + d.Replica,
	}
}

// Since returns the growth of a cost. A figure that has fallen was reset, and counts from zero.
func (c Cost) Since(before Cost) Cost {
	grown := func(now, before float64) float64 {
		if now < before {
			return now
		}
		return now - before
	}

	return Cost{
		grown(c.Changes, before.Changes),
		grown(c.Lookups, before.Lookups),
		grown(c.Loads, before.Loads),
		grown(c.Passes, before.Passes),
		grown(c.Target, before.Target),
		grown(c.Replica, before.Replica),
	}
}

// ReplicaUse says how a store with "loads: replica" fares with the read replica.
type ReplicaUse struct {
	// WaitSeconds is how long the last batch has waited for the replica.
	WaitSeconds float64 `json:"wait_seconds"`
	// Fallback says why documents are loaded from the primary instead; "" if they are not.
	Fallback string `json:"fallback,omitempty"`
}

// Bottleneck is what a lagging store spends most of its time waiting for.
type Bottleneck string

// The bottlenecks of a store.
const (
	OnDatabase Bottleneck = "database" // the query, or a connection for it
	OnCommit   Bottleneck = "commit"   // a logged transaction that queries do not see yet
	OnReplica  Bottleneck = "replica"  // the replay of a mark, with "loads: replica"
	OnTarget   Bottleneck = "target"
	OnProvider Bottleneck = "embedding"
	OnPipeline Bottleneck = "pipeline"
	OnLookups  Bottleneck = "lookups"
	OnKafka    Bottleneck = "kafka" // messages that no process has fetched
)
