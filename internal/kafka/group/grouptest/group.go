package grouptest

import (
	"cmp"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Group is a consumer group. It rebalances like Kafka's cooperative-sticky assignor: a partition is
// first revoked, and is reassigned only after its old owner has released it.
type Group struct {
	k          *Kafka
	generation int
	members    []*Member
	owner      map[rdkafka.PartitionKey]*Member
	revoking   map[rdkafka.PartitionKey]bool
	external   map[rdkafka.PartitionKey]bool // owned by an external member: see AssignToOtherProcess
	committed  map[rdkafka.PartitionKey]rdkafka.Position
}

// Group returns the named group, creating it if necessary.
func (k *Kafka) Group(name string) *Group {
	k.mu.Lock()
	defer k.mu.Unlock()

	if k.groups[name] == nil {
		k.groups[name] = &Group{
			k:         k,
			owner:     map[rdkafka.PartitionKey]*Member{},
			revoking:  map[rdkafka.PartitionKey]bool{},
			external:  map[rdkafka.PartitionKey]bool{},
			committed: map[rdkafka.PartitionKey]rdkafka.Position{},
		}
	}
	return k.groups[name]
}

// Committed returns the offset that the group has committed, or -1.
func (g *Group) Committed(topic string, partition int32) int64 {
	g.k.mu.Lock()
	defer g.k.mu.Unlock()
	if at, ok := g.committed[rdkafka.KeyOf(topic, partition)]; ok {
		return at.Offset
	}
	return -1
}

// CommittedMetadata returns the metadata that was committed with a partition's offset.
func (g *Group) CommittedMetadata(topic string, partition int32) string {
	g.k.mu.Lock()
	defer g.k.mu.Unlock()
	return g.committed[rdkafka.KeyOf(topic, partition)].Metadata
}

// SetCommitted stores an offset and its metadata, as an external member would.
func (g *Group) SetCommitted(at rdkafka.Position) {
	g.k.mu.Lock()
	defer g.k.mu.Unlock()
	g.committed[at.Key()] = at
}

// ExpireOffsets deletes all committed offsets, as if they had expired.
func (g *Group) ExpireOffsets() {
	g.k.mu.Lock()
	defer g.k.mu.Unlock()
	clear(g.committed)
}

// PartitionsPerMember returns how many partitions each member has.
func (g *Group) PartitionsPerMember() (counts []int) {
	g.k.mu.Lock()
	defer g.k.mu.Unlock()

	for _, x := range g.members {
		n := 0
		for _, owner := range g.owner {
			if owner == x {
				n++
			}
		}
		counts = append(counts, n)
	}
	return counts
}

// AssignedTopics returns the topics of which a member has a partition.
func (g *Group) AssignedTopics() map[string]bool {
	g.k.mu.Lock()
	defer g.k.mu.Unlock()

	topics := map[string]bool{}
	for p := range g.owner {
		topics[p.Topic] = true
	}
	return topics
}

// AssignToOtherProcess simulates a rebalance that moves a partition to a member in another process.
// Normally the old owner keeps the partition until it calls Unassign. With lost set to true, the
// old owner loses the partition immediately, as after a session timeout.
func (g *Group) AssignToOtherProcess(at rdkafka.PartitionKey, lost bool) {
	g.k.mu.Lock()
	defer g.k.mu.Unlock()

	g.external[at] = true
	x := g.owner[at]
	if x == nil || g.revoking[at] {
		return
	}

	g.revoking[at] = !lost
	if lost {
		delete(g.owner, at)
	}
	x.queueEvent(rdkafka.Revoked{Places: []rdkafka.Position{at.At(0)}, Lost: lost})
}

// ReclaimFromOtherProcess undoes AssignToOtherProcess, provided that the previous owner has
// released the partition.
func (g *Group) ReclaimFromOtherProcess(partition rdkafka.PartitionKey) {
	g.k.mu.Lock()
	defer g.k.mu.Unlock()
	if g.owner[partition] == nil {
		delete(g.external, partition)
		g.balance()
	}
}

// Orphan undoes AssignToOtherProcess without a rebalance, which leaves the partition unowned.
func (g *Group) Orphan(partition rdkafka.PartitionKey) {
	g.k.mu.Lock()
	defer g.k.mu.Unlock()
	delete(g.external, partition)
}

// Broadcast sends an event, such as a broker error, to all members.
func (g *Group) Broadcast(event any) {
	g.k.mu.Lock()
	defer g.k.mu.Unlock()
	for _, x := range g.members {
		x.queueEvent(event)
	}
}

// balance assigns the partitions to the members, and queues the events for that. k.mu is held.
func (g *Group) balance() {
	g.generation++
	for _, x := range g.members {
		x.generation = g.generation // members learn it from their heartbeats
	}

	target := g.targetAssignment()
	taken := map[*Member][]rdkafka.Position{}
	given := map[*Member][]rdkafka.Position{}
	for _, p := range sortedPartitions(g.owner) {
		if owner := g.owner[p]; target[p] != owner && !g.revoking[p] {
			g.revoking[p] = true
			taken[owner] = append(taken[owner], p.At(0))
		}
	}

	for _, p := range sortedPartitions(target) {
		if g.owner[p] == nil {
			g.owner[p] = target[p]
			given[target[p]] = append(given[target[p]], p.At(-1001))
		}
	}

	for _, x := range g.members {
		if len(taken[x]) > 0 {
			x.queueEvent(rdkafka.Revoked{Places: taken[x]})
		}
		x.queueEvent(rdkafka.Assigned{Places: given[x]}) // even if empty, as Kafka does
	}
}

// targetAssignment chooses a member for every partition, keeping the current owner where balance
// allows.
func (g *Group) targetAssignment() map[rdkafka.PartitionKey]*Member {
	target := map[rdkafka.PartitionKey]*Member{}
	counts := map[*Member]int{}
	var free []rdkafka.PartitionKey
	for name, t := range g.k.topics {
		for i := range t.Partitions {
			p := rdkafka.KeyOf(name, int32(i))
			if g.external[p] {
				continue
			}

			if owner := g.owner[p]; owner != nil && slices.Contains(owner.topics, name) {
				target[p] = owner
				counts[owner]++
			} else {
				free = append(free, p)
			}
		}
	}

	least := func(topic string) (best *Member) {
		for _, x := range g.members {
			if slices.Contains(x.topics, topic) && (best == nil || counts[x] < counts[best]) {
				best = x
			}
		}
		return best
	}

	slices.SortFunc(free, comparePartitions)
	for _, p := range free {
		if x := least(p.Topic); x != nil {
			target[p] = x
			counts[x]++
		}
	}

	for _, p := range sortedPartitions(target) {
		if x := least(p.Topic); counts[target[p]] > counts[x]+1 {
			counts[target[p]]--
			counts[x]++
			target[p] = x
		}
	}
	return target
}

func comparePartitions(a, b rdkafka.PartitionKey) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Number, b.Number))
}

func sortedPartitions[V any](m map[rdkafka.PartitionKey]V) []rdkafka.PartitionKey {
	return slices.SortedFunc(maps.Keys(m), comparePartitions)
}
