package consumers

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// plan is all that a seed decides. Any subset of its events is a valid plan too.
type plan struct {
	setup
	readers []readerSpec
	events  []event
}

// setup is the config file, and the shape of the servers. The zero value has one node, a topic for
// each table, a wildcard, no delay, and the default of all other keys.
type setup struct {
	threeNodes  bool
	sharedTopic bool
	namedTables bool // each table has a rule without a wildcard
	compacted   bool // with tombstones
	payload     bool // beyond the key
	delayed     bool
	onlyGaps    bool // backfill: gaps
	resends     bool // notices: resend
	slowPages   bool // changes overtake a backfill's page
}

// delay is that of a setup which has one. A replica lags by less than half of it.
const delay, replicaLag = 50 * time.Second, 20 * time.Second

type readerKind string

const (
	library readerKind = "library" // package consumer, with a Sync for each table
	frozen  readerKind = "frozen"  // the five rules, as they were released
)

type readerSpec struct {
	kind        readerKind
	startsAt    time.Duration
	fromReplica bool
	isolates    bool // Sync.Isolate
	saysGone    bool // its Load returns consumer.TableGone
}

// event is something that happens to the world. Each kind ignores the fields that it has no use
// for.
type event struct {
	kind   eventKind
	at     time.Duration
	lasts  time.Duration
	table  int // an index of tableNames
	reader int
	choice uint64
}

// tableNames holds the tables that exist from the start, and then one that an event can create.
var tableNames = []string{"acme.items", "beta.items", "core.items", "late.items"}

const (
	firstTables = 3
	firstRows   = 12
)

func drawPlan(seed uint64) plan {
	random := rand.New(rand.NewPCG(seed, 0))
	oneIn := func(n int) bool { return random.IntN(n) == 0 }
	upTo := func(d time.Duration) time.Duration {
		return time.Duration(random.Int64N(int64(d))).Truncate(time.Second)
	}

	var p plan
	p.compacted = oneIn(4)
	p.sharedTopic = !p.compacted && oneIn(2)
	p.delayed = !p.compacted && !oneIn(3)
	p.threeNodes, p.namedTables, p.onlyGaps = oneIn(6), oneIn(4), oneIn(5)
	p.resends, p.slowPages = oneIn(2), oneIn(2)
	p.payload = p.compacted && p.slowPages

	const span = 8 * time.Minute
	for _, kind := range []readerKind{library, library, frozen} {
		spec := readerSpec{kind: kind, fromReplica: p.delayed && oneIn(2)}
		if kind == library {
			spec.isolates, spec.saysGone = oneIn(2), oneIn(2)
			if oneIn(3) {
				spec.startsAt = upTo(span)
			}
		}

		// A frozen reader needs an hour to be remembered, which costs three nodes too much CPU.
		isDrawn := !oneIn(3) && (kind != frozen || !p.threeNodes)
		if isDrawn || len(p.readers) == 0 {
			p.readers = append(p.readers, spec)
		}
	}

	var urn []eventKind
	for _, k := range eventKinds() {
		// Leaving out some kinds lets the others meet more often.
		if k.fits(p.setup) && (k.kind == write || !oneIn(3)) {
			urn = append(urn, slices.Repeat([]eventKind{k.kind}, k.weight)...)
		}
	}

	for range 20 {
		p.events = append(p.events, event{
			kind:   urn[random.IntN(len(urn))],
			at:     upTo(span),
			lasts:  upTo(span / 2),
			table:  random.IntN(len(tableNames)),
			reader: random.IntN(len(p.readers)),
			choice: random.Uint64N(1000),
		})
	}

	// Two cases still need more than the status prints, so drops and losses do not meet there. The
	// nodes do not watch a topic without a table. And a frozen reader that has lost its offsets
	// cannot skip the messages of a dropped table.
	if !p.sharedTopic || p.hasFrozenReader() {
		if !p.compacted && oneIn(3) {
			p.events = slices.DeleteFunc(p.events, event.losesMessages)
		} else {
			p.events = slices.DeleteFunc(p.events, func(e event) bool { return e.kind == drop })
		}
	}

	slices.SortStableFunc(p.events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
	return p
}

func (p plan) hasFrozenReader() bool {
	return slices.ContainsFunc(p.readers, func(r readerSpec) bool { return r.kind == frozen })
}

func (e event) losesMessages() bool { return describe(e.kind).losesMessages }

func (s setup) delay() time.Duration {
	if s.delayed {
		return delay
	}
	return 0
}

func (s setup) topicOf(table string) string {
	if s.sharedTopic {
		return "all"
	}
	schema, _, _ := strings.Cut(table, ".")
	return schema
}

func (s setup) topics() (topics []string) {
	for _, table := range tableNames {
		topics = append(topics, s.topicOf(table))
	}
	return slices.Compact(topics)
}

// pipelineKeys returns the setup's part of the config file.
func (s setup) pipelineKeys() string {
	keys := fmt.Sprintf("topic: %q, delay: %s, tombstones: %t", s.topicOf("{schema}."), s.delay(), s.compacted)
	if s.payload {
		keys += ", payload: [id, name]"
	}
	if s.resends {
		keys += ", notices: resend"
	}

	var rules []string
	if s.namedTables {
		for _, table := range tableNames[:firstTables] {
			rules = append(rules, fmt.Sprintf("{match: %s, %s}", table, keys))
		}
	}
	rules = append(rules, fmt.Sprintf(`{match: "*.items", %s}`, keys))

	mode := "all"
	if s.onlyGaps {
		mode = "gaps"
	}
	return fmt.Sprintf("tables: [%s]\n    backfill: %s", strings.Join(rules, ", "), mode)
}

func (p plan) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "%+v\n", p.setup)
	for i, r := range p.readers {
		fmt.Fprintf(&text, "reader %d: %s, starts at %s (fromReplica %t, isolates %t, saysGone %t)\n",
			i, r.kind, r.startsAt, r.fromReplica, r.isolates, r.saysGone)
	}
	for _, e := range p.events {
		fmt.Fprintf(&text, "at %s: %s (lasts %s, table %d, reader %d, choice %d)\n", e.at, e.kind, e.lasts, e.table, e.reader, e.choice)
	}
	return text.String()
}
