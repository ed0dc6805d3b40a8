package consumers

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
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
	resends     bool // notices: resend
	slowPages   bool // changes overtake a backfill's page
	tracked     bool // track: [name]

	backfill backfill.AutoStartMode // "" stands for all
	touch    touchForm
}

// touchForm is how a change of linesTable touches touchedTable, if it does.
type touchForm string

const (
	byMapping   touchForm = "{id: order_id}"
	byCondition touchForm = `{where: "id = $order_id"}`
)

// A document of touchedTable includes the note of the line with its ID.
const touchedTable, linesTable = "acme.items", "acme.order_lines"

// delay is that of a setup which has one. A replica lags by less than half of it.
const delay, replicaLag = 50 * time.Second, 20 * time.Second

type readerKind string

const (
	library readerKind = "library" // package consumer, with a Sync for each table
	frozen  readerKind = "frozen"  // the five rules, as they were released
	// These two are frozen readers that join no group.
	assigning   readerKind = "assigning"   // it commits its offsets
	uncommitted readerKind = "uncommitted" // it keeps its offsets to itself
)

type readerSpec struct {
	kind        readerKind
	startsAt    time.Duration
	fromReplica bool
	isolates    bool // Sync.Isolate
	saysGone    bool // its Load returns consumer.TableGone
	deadLetters bool

	notifier *notifierSpec // a library reader with OnChanges instead of Syncs; nil for all others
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

func (p plan) hasReader(kinds ...readerKind) bool {
	return slices.ContainsFunc(p.readers, func(r readerSpec) bool { return slices.Contains(kinds, r.kind) })
}

// loadsByHand reports whether the config file declines initial snapshots and automatic rebuilds.
func (s setup) loadsByHand() bool { return s.backfill != "" }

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

// allTopics also has those that only renamed tables get.
func (s setup) allTopics() []string {
	topics := s.topics()
	for _, table := range tableNames {
		topics = slicesx.AppendNew(topics, s.topicOf(movedName(table)))
	}
	return topics
}

// pipelineKeys returns the setup's part of the config file. newRules holds the new names of the
// tables that keep their topics by a rule.
func (s setup) pipelineKeys(newRules map[string]string) string {
	keys := fmt.Sprintf("delay: %s, tombstones: %t", s.delay(), s.compacted)
	if s.payload {
		keys += ", payload: [id, name]"
	}
	if s.tracked {
		keys += ", track: [name]"
	}
	if s.resends {
		keys += ", notices: resend"
	}

	var rules []string
	for i, table := range tableNames {
		if newRules[table] != "" || s.namedTables && i < firstTables {
			rules = append(rules, fmt.Sprintf("{match: %s, topic: %s, %s}", cmp.Or(newRules[table], table), s.topicOf(table), keys))
		}
	}
	rules = append(rules, fmt.Sprintf(`{match: "*.items", topic: %q, %s}`, s.topicOf("{schema}."), keys))

	if s.touch != "" {
		touched := cmp.Or(newRules[touchedTable], touchedTable)
		rules = append(rules, fmt.Sprintf("{match: %s, publish: false, touches: [{%s: %s}]}", linesTable, touched, s.touch))
	}

	return fmt.Sprintf("tables: [%s]\n    backfill: %q", strings.Join(rules, ", "), cmp.Or(s.backfill, backfill.All))
}

func (p plan) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "%+v\n", p.setup)
	for i, r := range p.readers {
		fmt.Fprintf(&text, "reader %d: %s, starts at %s (fromReplica %t, isolates %t, saysGone %t, deadLetters %t)\n",
			i, r.kind, r.startsAt, r.fromReplica, r.isolates, r.saysGone, r.deadLetters)
		if r.notifier != nil {
			fmt.Fprintf(&text, "  a notifier: %+v\n", *r.notifier)
		}
	}
	for _, e := range p.events {
		fmt.Fprintf(&text, "at %s: %s (lasts %s, table %d, reader %d, choice %d)\n", e.at, e.kind, e.lasts, e.table, e.reader, e.choice)
	}
	return text.String()
}
