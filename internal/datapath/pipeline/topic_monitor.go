package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

const (
	pollTimeout = 10 * time.Second
	// firstPollTimeout limits the check for lost messages at startup. It is short because nothing
	// is published until that check ends, and a broker may hang.
	firstPollTimeout = 2 * time.Second
)

// errTopicsLost stops the pipeline after one of its topics was deleted, recreated or truncated. The
// restarted pipeline then creates and registers the topics again.
var errTopicsLost = errors.New("the Kafka cluster has lost messages that it had acknowledged")

// TopicStateStore keeps the state of a pipeline's Kafka topics in Raft. A write returns once a quorum
// has stored it.
type TopicStateStore interface {
	// TopicOffsets returns each topic's ID and acknowledged end offsets.
	TopicOffsets() []sink.Topic
	// SaveTopicOffsets replaces all topics.
	SaveTopicOffsets(ctx context.Context, topics []sink.Topic) error
	// UpdateTopicOffsets replaces or adds some topics.
	UpdateTopicOffsets(ctx context.Context, topics []sink.Topic) error

	// Routes returns the topic of each table, or "" if it has none.
	Routes() map[string]string
	SaveRoutes(ctx context.Context, topicByTable map[string]string) error

	// QueryOnlyTables and SaveQueryOnlyTables are those of StoreCaptureState.
	QueryOnlyTables() []string
	SaveQueryOnlyTables(ctx context.Context, tables []string) error
}

// topicMonitor detects two problems: Kafka has lost acknowledged messages, or a table has moved to
// another topic. It then records missed changes (a gap) for the affected tables. The topic's
// previous state stays in Raft until the gap is stored, so a crash cannot hide the loss. A topic
// without stored state counts as intact.
type topicMonitor struct {
	sink          sink.Sink
	gate          *topicGate
	lease         *runLease
	tablesByTopic func(tables []string) map[string][]string
	onlyForStores func(table string) bool
	status        *Status
	log           *slog.Logger

	isBrokerEmbedded bool
	routes           map[string]string // each table's topic in the previous run, or ""

	// mu is held while Raft stores offsets, but not while Kafka is asked, or checkpoints would wait.
	mu            wait.Mutex
	producers     []*sink.Sink          // the run's open sinks
	known         map[string]sink.Topic // expected ID and end offsets, by topic
	unsaved       map[string]bool       // the topics whose offsets are newer than those in Raft
	active        map[string]bool       // the topics that have got messages since the last check
	savedMessages uint64                // Status.messageCount as of the offsets in Raft
	// hasFoundLoss keeps the sinks' offsets from being saved. They include the messages that Kafka
	// has lost, so the restarted pipeline would report the same loss again.
	hasFoundLoss bool

	retired retiredTopics

	// fetchedIDs holds the IDs that Kafka last reported to this run, by topic; nil if Kafka has not
	// responded. Each check replaces the map.
	fetchedIDs map[string]string
}

// newTopicMonitor returns the monitor for a run. If the pipeline starts from scratch, the
// stored state is ignored, because all rows are published anyway.
func (p *Pipeline) newTopicMonitor(lease *runLease, out sink.Sink, ignoreStoredState bool) *topicMonitor {
	m := &topicMonitor{
		sink:          out,
		lease:         lease,
		tablesByTopic: p.cfg.Carried,
		onlyForStores: p.cfg.OnlyForStores,
		log:           p.log,
		status:        p.status,
		known:         map[string]sink.Topic{},
		routes:        map[string]string{},
		unsaved:       map[string]bool{},
		active:        map[string]bool{},

		isBrokerEmbedded: p.cfg.IsBrokerEmbedded,
	}
	m.gate = p.newTopicGate(m.isKnown)
	if ignoreStoredState {
		return m
	}

	maps.Copy(m.routes, lease.Routes())
	for _, t := range lease.TopicOffsets() {
		m.known[t.Name] = t
	}
	return m
}

// isKnown reports whether the pipeline has seen a topic exist, in this run or the one before.
func (m *topicMonitor) isKnown(topic string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.known[topic].Name != ""
}

// checkTopicsAtStart checks, before the first message is published, whether a table has
// moved to another topic or Kafka has lost messages. If Kafka does not respond in time, a loss is
// still found later: the sink fails if a new record gets an offset below the saved end offset, and
// checkPeriodically repeats the check.
func (m *topicMonitor) checkTopicsAtStart(ctx context.Context) error {
	if err := m.detectReroutedTables(ctx); err != nil {
		return err
	}
	if err := m.detectLostMessages(ctx, firstPollTimeout); err != nil && !errors.Is(err, errTopicsLost) {
		return err
	}

	m.hasFoundLoss = false // no sink has offsets yet
	m.sink.SetKnownEndOffsets(slices.Collect(maps.Values(m.known)))
	return nil
}

// checkWithoutSource looks for lost messages while the database is unavailable, as it may be after
// a power failure. Delay messages would otherwise fill the partitions up to their former ends.
func (m *topicMonitor) checkWithoutSource(ctx context.Context) {
	if err := m.checkTopicsAtStart(ctx); err != nil {
		m.log.DebugContext(ctx, "cannot verify that Kafka still has the acknowledged messages", "err", err)
	}
}

// detectReroutedTables records missed changes (a gap) for each table whose topic has changed,
// because the new topic lacks the existing rows. Once per run is enough: rules do not change during
// a run.
func (m *topicMonitor) detectReroutedTables(ctx context.Context) error {
	var gaps []source.Gap
	routes := m.topicsByTable()
	for _, table := range slices.Sorted(maps.Keys(routes)) {
		was, known := m.routes[table]
		if was == "" && m.onlyForStores(table) { // the topic's only reader is a new store, which loads all rows
			continue
		}

		if known && routes[table] != was && routes[table] != "" {
			m.log.InfoContext(ctx, "a table's topic has changed; recording a gap (missed changes), "+
				"because the new topic lacks the table's existing rows",
				"table", table, "topic", routes[table], "before", was)
			gaps = append(gaps, source.Gap{
				Table: table,
				To:    m.lease.Position(),
				Cause: "the table's new topic " + routes[table] + " lacks the existing rows",
			})
		}
	}
	if len(gaps) == 0 {
		return nil
	}

	if err := m.lease.recordGaps(ctx, gaps); err != nil {
		return fmt.Errorf("recording the tables whose topic has changed: %w", err)
	}
	return m.saveTopicIDsAndOffsets(ctx)
}

// topicsByTable returns the topic of each captured table, or "" if it has none. A table whose
// capture is interrupted is omitted; its missed changes are recorded anyway when capture resumes.
func (m *topicMonitor) topicsByTable() map[string]string {
	routes := map[string]string{}
	covered := source.PublishedTables(m.lease.CapturedTables())
	for _, c := range covered {
		if c.Until == "" {
			routes[c.Table] = ""
		}
	}

	current := slices.DeleteFunc(covered, func(c source.Coverage) bool { return c.Until != "" })
	for topic, tables := range m.tablesByTopic(source.TablesOf(current)) {
		for _, table := range tables {
			if _, read := routes[table]; read {
				routes[table] = topic
			}
		}
	}
	return routes
}

// checkPeriodically checks the topics periodically until ctx is canceled or a loss is found.
func (m *topicMonitor) checkPeriodically(ctx context.Context, every time.Duration) error {
	// Retry the first check soon. Until it succeeds, a new topic has no stored ID, so a crash would
	// hide the loss of the whole topic.
	for pause := wait.FirstPause; m.fetchedIDs == nil && pause < every && wait.For(ctx, pause); pause *= 2 {
		if err := m.detectLostMessages(ctx, pollTimeout); err != nil {
			return err
		}
	}

	for range wait.Ticks(ctx, every) {
		if err := m.detectLostMessages(ctx, pollTimeout); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// detectLostMessages compares each topic's current ID and end offsets with the last known ones. If
// Kafka has lost messages, it records missed changes for the topic's tables. It saves the current
// IDs and offsets only after that, so that a crash in between cannot hide the loss.
func (m *topicMonitor) detectLostMessages(ctx context.Context, timeout time.Duration) error {
	tables := m.topicsInUse()
	if err := m.reviveTopicsInUse(ctx, tables); err != nil {
		return err
	}

	// Update the expected end offsets before querying Kafka, not after. Otherwise they could
	// include newer messages than Kafka's response, and an intact topic would look truncated.
	m.mu.Lock()
	m.collectAckedOffsets()
	expected := maps.Clone(m.known)
	m.mu.Unlock()

	pollCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	found, err := m.fetchTopicStates(pollCtx, expected, slices.Sorted(maps.Keys(tables)))
	refused := sink.RefusedTopics(err)
	if err != nil && refused == nil {
		m.log.DebugContext(ctx, "cannot verify that Kafka still has the acknowledged messages", "err", err)
		return nil
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	var gaps []source.Gap
	var lost error
	known := map[string]sink.Topic{}
	m.fetchedIDs = map[string]string{}
	for _, is := range found {
		m.fetchedIDs[is.Name] = is.ID

		was := expected[is.Name]
		next := mergeTopicState(was, is)
		if to, cause := describeMessageLoss(was, is); cause == "" {
			next.Ends = advanceEndOffsets(next.Ends, m.known[is.Name].Ends) // acknowledged during the query
		} else {
			m.log.WarnContext(ctx, "Kafka has lost acknowledged messages; recording a gap (missed changes) for the affected tables",
				"cause", cause, "tables", tables[is.Name])
			for _, table := range tables[is.Name] {
				gaps = append(gaps, source.Gap{Table: table, To: to, Cause: cause})
			}
			lost = fmt.Errorf("%w: %s", errTopicsLost, cause)
		}
		known[is.Name] = next
	}

	for name := range tables {
		was, existed := expected[name]
		switch {
		case !existed || known[name].Name != "":
		case refused[name] != nil:
			known[name] = m.known[name]
		default:
			// The topic was deleted. Keep its old ID, so that the monitor notices when the topic is
			// recreated with a new ID. At that point, the topic's tables are marked as having
			// missed changes.
			known[name] = was
			lost = fmt.Errorf("%w: the topic %s does not exist", errTopicsLost, name)
		}
	}

	m.keepActiveTopics(known)
	m.retireTopicsExcept(known, tables)

	if len(gaps) > 0 {
		if err := m.lease.recordGaps(ctx, gaps); err != nil {
			return fmt.Errorf("recording a gap (missed changes) for the messages that Kafka has lost: %w", err)
		}
	}

	m.known = known
	m.hasFoundLoss = lost != nil
	maps.DeleteFunc(m.unsaved, func(name string, _ bool) bool { return known[name].Name == "" })
	m.status.recordFetchedTopics(known, m.topicsByTable())
	return cmp.Or(m.saveTopicIDsAndOffsets(ctx), lost)
}

// topicsInUse groups the tables that exist by their topics. A dropped table's topic may be deleted:
// a table that takes its name is resent anyway.
func (m *topicMonitor) topicsInUse() map[string][]string {
	existing := source.TablesOf(source.PublishedTables(m.lease.CapturedTables()))
	exists := slicesx.Set(existing)

	inUse := map[string][]string{}
	for topic, tables := range m.tablesByTopic(existing) { // it adds those that a rule names
		if tables = slicesx.Filter(tables, func(table string) bool { return exists[table] }); len(tables) > 0 {
			inUse[topic] = tables
		}
	}
	return inUse
}

// keepActiveTopics adds the topics that a check has not found, but that have just got messages. A
// new table's messages can precede its entry.
func (m *topicMonitor) keepActiveTopics(known map[string]sink.Topic) {
	for name := range m.active {
		if _, found := known[name]; !found {
			known[name] = m.known[name]
		}
	}
	clear(m.active)
}

// fetchTopicStates fetches the topics' state from Kafka. While a topic appears truncated, it
// retries for about a second, because a newly elected partition leader may briefly report a lower
// end offset.
func (m *topicMonitor) fetchTopicStates(ctx context.Context, expected map[string]sink.Topic, names []string) ([]sink.Topic, error) {
	truncated := func(is sink.Topic) bool {
		_, cause := describeMessageLoss(expected[is.Name], is)
		return cause != "" && !wasRecreated(expected[is.Name], is)
	}

	for pause := 100 * time.Millisecond; ; pause *= 2 {
		found, err := m.sink.FetchTopics(ctx, names)
		if err != nil || !slices.ContainsFunc(found, truncated) || pause > time.Second || !wait.For(ctx, pause) {
			return found, err
		}
	}
}

// saveTopicIDsAndOffsets stores the expected state of the topics, and the topic of each table.
func (m *topicMonitor) saveTopicIDsAndOffsets(ctx context.Context) error {
	if routes := m.topicsByTable(); !maps.Equal(routes, m.lease.Routes()) {
		if err := m.lease.SaveRoutes(ctx, routes); err != nil {
			return err
		}
	}

	topics := m.knownTopics(maps.Keys(m.known))
	if slices.EqualFunc(topics, m.lease.TopicOffsets(), isSameTopicState) {
		return nil
	}
	return m.lease.SaveTopicOffsets(ctx, topics)
}

// knownTopics returns the expected state of some topics, sorted by name.
func (m *topicMonitor) knownTopics(names iter.Seq[string]) []sink.Topic {
	return slicesx.Map(slices.Sorted(names), func(name string) sink.Topic { return m.known[name] })
}

func isSameTopicState(a, b sink.Topic) bool {
	return a.Name == b.Name && a.ID == b.ID && slices.Equal(a.Ends, b.Ends)
}

// describeMessageLoss compares a topic's last known ID and end offsets (was) with the current ones
// (is). If Kafka has lost messages, it returns the To and Cause fields for a source.Gap: a text
// that identifies this loss, and an explanation for the operator. Otherwise both are "". Retention
// does not count as a loss, because it moves only the start offset.
func describeMessageLoss(was, is sink.Topic) (to source.Position, cause string) {
	if wasRecreated(was, is) {
		return source.Position(is.ID), fmt.Sprintf("topic %s was deleted and recreated, so its earlier messages are lost", is.Name)
	}

	for p, end := range was.Ends {
		now := int64(0) // if the partition no longer exists
		if p < len(is.Ends) {
			now = is.Ends[p]
		}
		if truncated := end < 0; truncated || now >= 0 && now < end {
			if truncated {
				end = ^end
			}
			return source.Position(fmt.Sprintf("%d@%d/%d", p, now, end)),
				fmt.Sprintf("Kafka lost the newest messages in partition %d of topic %s, after acknowledging them up to offset %d",
					p, is.Name, end)
		}
	}
	return "", ""
}

// wasRecreated reports whether a topic was deleted and created again. Brokers before Kafka 2.8, and
// some during an upgrade, report no topic IDs.
func wasRecreated(was, is sink.Topic) bool { return was.ID != "" && is.ID != "" && was.ID != is.ID }

// mergeTopicState returns the baseline for the next check: the current topic ID and end
// offsets (is), with the previous values (was) wherever Kafka reported none.
func mergeTopicState(was, is sink.Topic) sink.Topic {
	if wasRecreated(was, is) {
		was = sink.Topic{}
	}

	ends := slices.Clone(is.Ends)
	for p := range ends {
		if ends[p] < 0 && p < len(was.Ends) { // the partition has no leader now
			ends[p] = was.Ends[p]
		}
		ends[p] = max(0, ends[p])
	}
	return sink.Topic{Name: is.Name, ID: cmp.Or(is.ID, was.ID), Ends: ends}
}
