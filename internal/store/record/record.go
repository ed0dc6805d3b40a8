package record

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// Record is the replicated state of one store. Its JSON is in the Raft log, so fields may only be
// added.
type Record struct {
	Live *Generation `json:"served,omitempty"` // complete, and visible to applications
	Next *Generation `json:"next,omitempty"`   // still loading; will replace Live
	// Retired names the replaced generations whose documents and consumer groups are
	// not deleted yet.
	Retired      []string      `json:"former,omitempty"`
	Verification *Verification `json:"verification,omitempty"` // the latest one
	// Rows is the table's row count at the last complete backfill.
	Rows int64 `json:"rows,omitempty"`
	// Broker is the ID of the embedded broker that has held the store's messages and consumer
	// offsets since BrokerSince; "" for external Kafka.
	Broker      string    `json:"broker,omitempty"`
	BrokerSince time.Time `json:"broker_since,omitzero"`
	// Adopted records an operator's consent to a changed query that deletes most of the documents
	// that applications are reading. It holds the new Definition.Hash, and is cleared when the
	// reindex with that query starts.
	Adopted string `json:"adopted,omitempty"`

	// Paused is when an operator paused the store; zero unless it is paused.
	Paused time.Time `json:"paused,omitzero"`

	// Damaged is when spot checks last missed documents, in any generation.
	Damaged time.Time `json:"damaged,omitzero"`

	Embedding Embedding `json:"embedding,omitzero"`
}

// IsPaused reports whether an operator has paused the store.
func (r *Record) IsPaused() bool { return !r.Paused.IsZero() }

// Definition holds the settings that determine a store's documents. Each generation keeps the
// definition that it was built with. After the config file has changed, the live generation can
// thus still be updated with its old query while the new generation is built.
type Definition struct {
	// Hash covers everything that the documents depend on, including what is not stored here, such
	// as the settings of an index.
	Hash string `json:"hash"`

	Pipeline string `json:"pipeline"`
	Table    string `json:"table"`
	Topic    string `json:"topic"`
	Query    string `json:"query,omitempty"`
	// Document names the column whose JSON object is the whole document; "": each column is a
	// field.
	Document string `json:"document,omitempty"`
	// Booleans names the document fields that must be written as true or false.
	Booleans []string `json:"booleans,omitempty"`

	// Place names the target, without its address and credentials. It holds the kind of target and,
	// for example, the index name or Redis key prefix, as in "index products". Only package
	// targets parses it.
	Place string `json:"place"`
	// InPlace is set if a reindex overwrites the existing documents instead of building a new
	// generation.
	InPlace bool `json:"in_place,omitempty"`
	// Queue is set if the target is a queue, such as a Redis stream. The store then forwards the
	// Kafka messages instead of writing documents, and the applications that read the queue load
	// the rows.
	Queue bool `json:"queue,omitempty"`

	// Embeds are the settings for each embedding vector that is added to the documents.
	Embeds []Embed `json:"embeds,omitempty"`
	// Tenants is set if Table stands for that table of all tenants. Hash omits its exceptions.
	Tenants *source.Tenants `json:"tenants,omitempty"`
}

// Stage is the progress of loading a generation: in an initial load, in a reindex, or after a
// restart of the embedded broker.
type Stage string

// The stages of loading a generation, in order.
const (
	Planned     Stage = "planned" // a store process must create the generation in the target
	Created     Stage = "created" // the leader must set the consumer offsets and start a backfill
	Backfilling Stage = "filling" // the backfill is publishing the rows
	Sent        Stage = "sent"    // Kafka has all rows, and the message to remove stale documents
)

// Generation is one complete set of a store's documents, built by an initial load or a reindex,
// with its own consumer group that keeps the documents up to date. invariants.go says which
// combinations of its fields are legal.
type Generation struct {
	// Name is the start time, such as "20261121-103000", so later generations sort higher.
	Name       string      `json:"name"`
	Definition Definition  `json:"definition"`
	Why        string      `json:"why,omitempty"` // why it replaces another generation
	WhyKind    ReindexKind `json:"why_kind,omitempty"`
	Stage      Stage       `json:"stage"`
	// Began and Loaded date the events of the load. Each is zero if unknown.
	Began  time.Time `json:"began,omitzero"`
	Loaded time.Time `json:"loaded,omitzero"`
	// Backfill is the ID of the backfill that sends all rows to this generation; 0 if the
	// generation gets them from the pipeline's initial snapshot.
	Backfill uint64 `json:"backfill,omitempty"`
	// Adopt is set once an operator has overridden the safety checks for this generation, usually
	// with 'store adopt'. The generation may then go live even if it has far fewer documents than
	// applications see now.
	Adopt bool `json:"adopt,omitempty"`
	// AdoptAlias is the AliasConflict.Effect that an operator has approved, until it is applied.
	AdoptAlias string `json:"adopt_alias,omitempty"`
	// Resending is set while the live generation recovers from a restart of the embedded Kafka
	// broker, which loses all messages and consumer offsets. Recovery ends when the leader has
	// reset the offsets and, if all rows must be resent, the generation has them and its stale
	// documents are gone.
	Resending bool `json:"resending,omitempty"`
	// Resuming is set together with Resending if the shutdown was clean, which means that no unread
	// message was lost.
	Resuming bool `json:"resuming,omitempty"`
	// CleanStop is set at shutdown if the live generation has applied all messages. The embedded
	// Kafka broker loses its messages when it stops, so without CleanStop the generation would need
	// a repair at the next start. The field is cleared at that start.
	CleanStop *CleanStop `json:"clean_stop,omitempty"`
	// Outdated is the reason why this generation must be rebuilt; "" if it need not be.
	Outdated     string      `json:"outdated,omitempty"`
	OutdatedKind ReindexKind `json:"outdated_kind,omitempty"`
	// Losses counts consecutive data losses in the target. A loss counts if it happens within an
	// hour of the start of an initial load or reindex. The higher the count, the longer the next
	// reindex is delayed.
	Losses int `json:"losses,omitempty"`
	// Presence is where the generation was last found after a loss, and Alternated is when that
	// last showed that the target's address alternates between servers.
	Presence   Presence  `json:"presence,omitempty"`
	Alternated time.Time `json:"alternated,omitzero"`

	// Mark is the data loss counter (see target.DataLossDetector) that the target last confirmed,
	// and Marked is the time of that confirmation. A target with a lower counter has lost writes.
	Mark   int64     `json:"mark,omitempty"`
	Marked time.Time `json:"marked,omitzero"`

	// A backfill ends with a sweep message, which tells consumers to delete the documents that were
	// not resent. Sweep is the sequence number of the latest sweep that this generation's consumers
	// have read. Swept is the sequence number of the latest sweep whose deletes are complete.
	Sweep int64 `json:"sweep,omitempty"`
	Swept int64 `json:"swept,omitempty"`

	// Rejected lists up to MaxListedRejections rejected documents, which are missing or stale in
	// the target. MoreRejected is set if there are more. Unlisted counts those during a reindex,
	// and is 0 if their number is unknown. It counts a document again if it is rejected again.
	Rejected     []Rejection `json:"refused,omitempty"`
	MoreRejected bool        `json:"more_refused,omitempty"`
	Unlisted     int64       `json:"unlisted,omitempty"`
	Retried      time.Time   `json:"retried,omitzero"` // time of the last retry; zero if one is due
	// Retrying is set while a backfill resends all rows of a live generation for their sake.
	Retrying bool `json:"retrying,omitempty"`

	// Fields are the sorted field names of the documents. They are nil until a store process has
	// reported them, and always nil if Definition.InPlace is set.
	Fields []string `json:"fields,omitempty"`
	// Secrets is set if Definition.CopiesRows. In a generation from before format 13, it is nil until
	// a store process has reported it.
	Secrets *Secrets `json:"secrets,omitempty"`

	Passes  Passes  `json:"passes,omitzero"`
	Drift   Drift   `json:"drift,omitzero"`
	Sample  Sample  `json:"sample,omitzero"`
	Damage  Damage  `json:"damage,omitzero"`
	Tenants Tenants `json:"tenants,omitzero"`

	Widening Widening `json:"fractions,omitzero"`
	// Verifying is the progress of Record.Verification, if it has the same ID.
	Verifying *VerificationProgress `json:"verifying,omitempty"`
	// LoadWork is the time that the process in charge (see Answer.InCharge) spent on first loading
	// this generation. It serves as an estimate of how long a pass takes.
	LoadWork time.Duration `json:"load_work,omitempty"`

	// Trace describes the tables that the query reads. It is nil until a store process has analyzed
	// the query.
	Trace *source.Trace `json:"trace,omitempty"`
	// Followed is the Trace.Fingerprint for which the pipeline last set up its tracking of the
	// query's dependencies; "" before the first time. If the current Trace.Fingerprint differs, a
	// view or another dependency has been redefined.
	Followed string `json:"followed,omitempty"`
	// Uncaptured is set while the pipeline does not see the changes of one of those tables.
	Uncaptured bool `json:"uncaptured,omitempty"`
	// Identity is the last saved hash of the schema of the query's tables, or "". If Trace.Identity
	// differs, DDL has run since.
	Identity string `json:"identity,omitempty"`
	// UsedIdentity is the Trace.UsedIdentity that was saved with Identity, or "".
	UsedIdentity string `json:"used_identity,omitempty"`
}

// HasLostData reports whether the generation has lost documents or changes, and so must be rebuilt.
func (gen *Generation) HasLostData() bool {
	return gen.Outdated != "" && gen.OutdatedKind != ReindexOrdered
}

// LoadStartTime returns the generation's start time, which its name encodes.
func (gen *Generation) LoadStartTime() time.Time {
	at, _ := time.Parse(nameLayout, gen.Name) // StartReindexIfNeeded generated the name
	return at
}

// ActiveGenerations returns the live generation and the one that is loading, if they exist,
// oldest first.
func (r *Record) ActiveGenerations() []*Generation {
	return slices.DeleteFunc([]*Generation{r.Live, r.Next}, func(gen *Generation) bool { return gen == nil })
}

// NewestGeneration returns the generation that started last, or nil.
func (r *Record) NewestGeneration() *Generation {
	return cmp.Or(r.Next, r.Live)
}

// Generation returns the active generation with the given name, or nil.
func (r *Record) Generation(name string) *Generation {
	for _, gen := range r.ActiveGenerations() {
		if gen.Name == name {
			return gen
		}
	}
	return nil
}

// ConsumerGroupName returns the name of the consumer group that keeps one generation of a store up
// to date. cluster is the name of the kafkasync cluster, from the config file.
func ConsumerGroupName(cluster, store, generation string) string {
	return GroupPrefix(cluster) + store + "-" + generation
}

// GroupPrefix returns how the consumer groups of all stores begin.
func GroupPrefix(cluster string) string { return cluster + "-store-" }

// IsStoreGroup reports whether a consumer group belongs to a store. It also recognizes the groups
// of generations that were replaced long ago, because it looks only at the name.
func IsStoreGroup(group, cluster, store string) bool {
	generation, found := strings.CutPrefix(group, ConsumerGroupName(cluster, store, ""))
	_, err := time.Parse(nameLayout, generation)
	return found && err == nil
}

// IsGroupOfAnyStore is like IsStoreGroup, for a store of any name, even one that was dropped.
func IsGroupOfAnyStore(group string) bool {
	_, err := time.Parse(nameLayout, group[max(0, len(group)-len(nameLayout)):])
	return err == nil && strings.Contains(group, "-store-")
}

// StartReindexIfNeeded starts a new generation, unless the newest generation has the
// definition d and needs no rebuild. Every reindex starts here.
func (r *Record) StartReindexIfNeeded(d Definition, now time.Time) {
	next := &Generation{
		Name:       now.UTC().Format(nameLayout),
		Definition: d,
		Secrets:    r.secretsFor(&d),
		Stage:      Planned,
		Began:      now.UTC().Truncate(time.Millisecond),
	}

	if newest := r.NewestGeneration(); newest != nil {
		switch {
		case newest.Definition.Hash != d.Hash:
			next.Why = "its query or its settings have changed"
		case newest.OutdatedKind == ReindexOrdered:
			// For an in-place reindex, 'store rebuild' also approves a mass delete. A reindex into
			// a separate generation still needs approval before a much smaller result replaces the
			// live generation.
			next.Why, next.WhyKind = newest.Outdated, newest.OutdatedKind
			next.Adopt = d.InPlace
		case newest.HasLostData() && !now.Before(newest.EarliestReindexTime()):
			next.Why, next.WhyKind = newest.Outdated, newest.OutdatedKind
			if now.Sub(newest.steadySince()) < time.Hour {
				next.Losses = newest.Losses + 1
			}
		case newest.isWideningDue(now):
			next.Why = "a field has got a value that does not fit the type that the search engine had guessed"
		default:
			return
		}
		next.inheritTenants(newest)
		next.Widening = newest.nextWidening(now)

		// Keep the names increasing: two generations may start within the same second, and a new
		// leader's clock may be behind.
		if next.Name <= newest.Name {
			next.Name = newest.LoadStartTime().Add(time.Second).Format(nameLayout)
		}
	}

	if r.Adopted == d.Hash && d.Hash != "" {
		next.Adopt = true
		r.Adopted = ""
	}

	r.scheduleGenerationDeletion(r.Next)
	r.Next = next
	if d.InPlace { // both generations would write the same keys, each with its own query
		r.scheduleGenerationDeletion(r.Live)
		r.Live = nil
	}
}

const nameLayout = "20060102-150405"

// scheduleGenerationDeletion adds a replaced generation to the list of generations to delete. It
// does nothing if gen is nil.
func (r *Record) scheduleGenerationDeletion(gen *Generation) {
	// Cap the list. It grows this long only if every deletion fails, for example because the store
	// has no permission to delete generations.
	const maxRetired = 20
	if gen == nil {
		return
	}
	r.Retired = append(r.Retired, gen.Name)
	r.Retired = r.Retired[max(0, len(r.Retired)-maxRetired):]
}

// ApplyStoreEvent updates the store's state with an event that a store process has reported. If the
// event is about a generation that a reindex has since replaced, only Event.Removed and
// Event.Embedding take effect.
func (r *Record) ApplyStoreEvent(e *Event, now time.Time) {
	if e.Removed {
		r.Retired = slices.DeleteFunc(r.Retired, func(name string) bool { return name == e.Generation })
	}
	if e.Embedding != nil {
		r.recordEmbeddingUsage(e.Embedding, now)
	}

	gen := r.Generation(e.Generation)
	if gen == nil {
		return
	}

	if e.Created && gen.Stage == Planned {
		gen.Stage = Created
		gen.Marked = now
	}
	if gen.Outdated == "" {
		gen.Outdated, gen.OutdatedKind = e.Outdated, e.OutdatedKind
	}
	gen.recordPresence(e.Presence, now)
	if e.Mark > gen.Mark {
		gen.Mark = e.Mark
		gen.Marked = now
	}

	gen.Retrying = gen.Retrying && e.Sweep <= gen.Sweep // a sweep follows the last row
	gen.Sweep = max(gen.Sweep, e.Sweep)
	gen.Swept = max(gen.Swept, e.Swept)
	gen.Resending = gen.Resending && (e.Swept == 0 || gen.Stage != Sent)

	gen.updateRejectedDocuments(e, now)
	if e.Widening != nil {
		gen.Widening.add(e.Widening)
	}
	if e.Fields != nil {
		gen.Fields = e.Fields
	}
	gen.Secrets = cmp.Or(gen.Secrets, e.Secrets)
	if e.NextQuery != "" && gen == r.Live && r.Next != nil && r.Next.Definition.Hash == e.NextQuery {
		gen.Definition.Query = r.Next.Definition.Query
	}
	if e.Trace != nil {
		gen.setTrace(e.Trace)
	}
	if e.Regular != nil {
		gen.Passes.Regular = *e.Regular
	}
	if e.AliasAdopted == gen.AdoptAlias {
		gen.AdoptAlias = ""
	}

	if e.Pass != nil {
		gen.Passes.Apply(e.Pass, now)
	}
	if e.Drift != nil && e.Drift.Documents > gen.Drift.Documents {
		gen.Drift = *e.Drift
	}
	gen.applySpotCheckEvent(e, now)
	if e.Damage != nil {
		r.Damaged = now
	}
	if e.Tenants != nil {
		gen.applyTenantEvent(e.Tenants)
	}
	if requested := (Request{Kind: e.RequestPassFor, Why: e.RequestPass}); requested.Reason() != "" {
		gen.request(requested)
	}

	if e.Live && gen == r.Next {
		r.makeNextLive(e.LoadWork, now)
	}

	// A resend of rejected documents may set the stage back just before the generation goes live.
	// Nothing else would advance that stage again.
	if gen == r.Live && !gen.Resending {
		gen.Stage = Sent
	}

	r.updateVerification(gen, e, now)
}

// makeNextLive replaces the live generation with the one that has been loaded.
func (r *Record) makeNextLive(loadWork time.Duration, now time.Time) {
	r.scheduleGenerationDeletion(r.Live)
	r.Live = r.Next
	r.Next = nil

	r.Live.LoadWork = loadWork
	r.Live.Loaded = now

	if v := r.Verification; v != nil && !v.Ended.IsZero() { // its result describes the old generation
		r.Verification = &Verification{ID: v.ID}
	}
}
