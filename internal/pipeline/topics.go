package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

const (
	pollTimeout = 10 * time.Second
	// firstPollTimeout is short because messages wait for the first look, and a broker may hang.
	firstPollTimeout = 2 * time.Second
	// routeMark begins the stored text that holds the topic of a table, a blank, and the table. No name of a topic has this character.
	routeMark = ">"
)

// errTopicsLost ends a run whose topics are not those with which it began, so that the next one creates and registers them.
var errTopicsLost = errors.New("the Kafka cluster has lost messages that it had acknowledged")

// Topics stores in the cluster what Kafka has acknowledged to the pipeline.
type Topics interface {
	// Topics returns the texts that were stored last, under any lease.
	Topics() []string
	// KeepTopics returns once a quorum has stored the texts, one for each topic and each table, in their place.
	KeepTopics(ctx context.Context, texts []string) error
}

// topicMemory notices if Kafka no longer has what it had acknowledged, or a table has another topic. Then the tables get a gap. What was before stays in Raft
// until that gap is stored, so no crash hides the loss. A topic of which nothing is remembered has lost nothing.
type topicMemory struct {
	sink    sink.Sink
	lease   *runLease
	carried func(tables []string) map[string][]string
	log     *slog.Logger

	known  map[string]sink.Topic // what Kafka must have, by topic
	routes map[string]string     // the topic of each table, as the run before has left it; "" if the table had none
	stored []string              // both, as Raft has them
}

// remember returns the memory of a run. fresh says that the pipeline begins anew: then all rows are published anyway.
func (p *Pipeline) remember(lease *runLease, out sink.Sink, fresh bool) *topicMemory {
	m := &topicMemory{sink: out, lease: lease, carried: p.cfg.Carried, log: p.log, known: map[string]sink.Topic{}, routes: map[string]string{}, stored: lease.Topics()}
	if fresh {
		return m
	}
	for _, text := range m.stored {
		if route, is := strings.CutPrefix(text, routeMark); is {
			topic, table, _ := strings.Cut(route, " ")
			m.routes[table] = topic
		} else if t, ok := parseTopic(text); ok {
			m.known[t.Name] = t
		}
	}
	return m
}

// begin looks at the topics before the first message. If Kafka does not answer in time, the sink still compares offsets, and watch looks again.
func (m *topicMemory) begin(ctx context.Context) error {
	if err := m.compareRoutes(ctx); err != nil {
		return err
	}
	if err := m.inspect(ctx, firstPollTimeout); err != nil && !errors.Is(err, errTopicsLost) {
		return err
	}
	m.sink.Recall(slices.Collect(maps.Values(m.known)))
	return nil
}

// compareRoutes stores a gap for each table whose rule has given it another topic, which lacks the rows that exist. The rules do not change
// during a run.
func (m *topicMemory) compareRoutes(ctx context.Context) error {
	var gaps []source.Gap
	routes := m.presentRoutes()
	for _, table := range slices.Sorted(maps.Keys(routes)) {
		if was, known := m.routes[table]; known && routes[table] != was && routes[table] != "" {
			m.log.InfoContext(ctx, "a table's topic has changed; recording a gap (missed changes), "+
				"because the new topic lacks the table's existing rows",
				"table", table, "topic", routes[table], "before", was)
			gaps = append(gaps, source.Gap{
				Table: table, To: m.lease.Position(), Cause: "the table's new topic " + routes[table] + " lacks the existing rows",
			})
		}
	}
	if len(gaps) == 0 {
		return nil
	}
	if err := m.lease.addGaps(ctx, gaps); err != nil {
		return fmt.Errorf("recording the tables whose topic has changed: %w", err)
	}
	return m.keep(ctx)
}

// presentRoutes returns the topic of each table whose changes are read; "" if it has none. A table that is left out gets a gap when it returns.
func (m *topicMemory) presentRoutes() map[string]string {
	routes := map[string]string{}
	for _, c := range m.lease.Covered() {
		if c.Until == "" {
			routes[c.Table] = ""
		}
	}
	for topic, tables := range m.carried(slices.Collect(maps.Keys(routes))) {
		for _, table := range tables {
			if _, read := routes[table]; read {
				routes[table] = topic
			}
		}
	}
	return routes
}

// watch looks at the topics until ctx ends or one has lost something.
func (m *topicMemory) watch(ctx context.Context, every time.Duration) error {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if err := m.inspect(ctx, pollTimeout); err != nil {
			if errors.Is(err, errTopicsLost) {
				m.sink = nil // what it has seen acknowledged is lost, and must not be expected by the next run
			}
			return err
		}
	}
}

// inspect compares what Kafka has with what it must have. It stores a gap for what is lost, then what Kafka must have from now on.
func (m *topicMemory) inspect(ctx context.Context, timeout time.Duration) error {
	var covered []string
	for _, c := range m.lease.Covered() {
		covered = append(covered, c.Table)
	}
	tables := m.carried(covered)
	m.acknowledged(m.sink) // before Survey, which finds at least as much if nothing is lost
	asking, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	found, err := m.poll(asking, slices.Sorted(maps.Keys(tables)))
	if err != nil {
		m.log.DebugContext(ctx, "cannot verify that Kafka still has the acknowledged messages", "err", err)
		return nil
	}
	known, gaps, lost := map[string]sink.Topic{}, []source.Gap(nil), error(nil)
	for _, is := range found {
		was := m.known[is.Name]
		if to, cause := lossOf(was, is); cause != "" {
			m.log.WarnContext(ctx, "Kafka has lost acknowledged messages; recording a gap (missed changes) for the affected tables",
				"cause", cause, "tables", tables[is.Name])
			for _, table := range tables[is.Name] {
				gaps = append(gaps, source.Gap{Table: table, To: to, Cause: cause})
			}
			lost = fmt.Errorf("%w: %s", errTopicsLost, cause)
		}
		known[is.Name] = expect(was, is)
	}
	for name := range tables {
		if was, expected := m.known[name]; expected && known[name].Name == "" {
			known[name] = was // its loss shows once the topic is there again, with another id
			lost = fmt.Errorf("%w: the topic %s does not exist", errTopicsLost, name)
		}
	}
	if len(gaps) > 0 {
		if err := m.lease.addGaps(ctx, gaps); err != nil {
			return fmt.Errorf("recording a gap (missed changes) for the messages that Kafka has lost: %w", err)
		}
	}
	m.known = known
	return cmp.Or(m.keep(ctx), lost)
}

// poll asks Kafka for the topics, and again for a second while one seems to be cut back: a broker that has just become the leader of a
// partition may tell a lower end for a moment.
func (m *topicMemory) poll(ctx context.Context, names []string) ([]sink.Topic, error) {
	cut := func(is sink.Topic) bool {
		_, cause := lossOf(m.known[is.Name], is)
		return cause != "" && !replaced(m.known[is.Name], is)
	}
	for pause := 100 * time.Millisecond; ; pause *= 2 {
		found, err := m.sink.Survey(ctx, names)
		if err != nil || !slices.ContainsFunc(found, cut) || pause > time.Second || !wait.For(ctx, pause) {
			return found, err
		}
	}
}

// end stores what Kafka has acknowledged to the sinks of a run, for the next one.
func (m *topicMemory) end(ctx context.Context, beside []*Outlet) error {
	if m.sink == nil {
		return nil
	}
	m.acknowledged(m.sink)
	for _, one := range beside {
		if one.sink != nil {
			m.acknowledged(one.sink)
		}
	}
	return m.keep(ctx)
}

// acknowledged adds to what Kafka must have what it has acknowledged to a sink.
func (m *topicMemory) acknowledged(by sink.Sink) {
	for _, t := range by.Acknowledged() {
		was := m.known[t.Name]
		ends := slices.Clone(was.Ends)
		for p, end := range t.Ends {
			switch {
			case p >= len(ends):
				ends = append(ends, end)
			case end < 0 || ends[p] < 0: // the log was cut back
				ends[p] = min(end, ends[p])
			default:
				ends[p] = max(end, ends[p])
			}
		}
		m.known[t.Name] = sink.Topic{Name: t.Name, ID: was.ID, Ends: ends}
	}
}

// keep stores what Kafka must have, and the topic of each table.
func (m *topicMemory) keep(ctx context.Context) error {
	texts := make([]string, 0, len(m.known))
	for _, name := range slices.Sorted(maps.Keys(m.known)) {
		texts = append(texts, textOf(m.known[name]))
	}
	routes := m.presentRoutes()
	for _, table := range slices.Sorted(maps.Keys(routes)) {
		texts = append(texts, routeMark+routes[table]+" "+table)
	}
	texts = append(texts, WithoutAcknowledged(m.stored)...)
	if slices.Equal(texts, m.stored) {
		return nil
	}
	if err := m.lease.KeepTopics(ctx, texts); err != nil {
		return err
	}
	m.stored = texts
	return nil
}

// lossOf returns what a topic has lost, as the end and the cause of a gap; "" if nothing. Retention moves only the beginning of a log.
func lossOf(was, is sink.Topic) (to source.Position, cause string) {
	if replaced(was, is) {
		return source.Position(is.ID), fmt.Sprintf("topic %s was deleted and recreated, so its earlier messages are lost", is.Name)
	}
	for p, end := range was.Ends {
		now := int64(0) // of a partition that is gone
		if p < len(is.Ends) {
			now = is.Ends[p]
		}
		if cut := end < 0; cut || now >= 0 && now < end {
			if cut {
				end = ^end
			}
			return source.Position(fmt.Sprintf("%d@%d/%d", p, now, end)),
				fmt.Sprintf("Kafka lost the newest messages in partition %d of topic %s, after acknowledging them up to offset %d", p, is.Name, end)
		}
	}
	return "", ""
}

// replaced reports whether a topic was made anew. Brokers before 2.8, and some that are being upgraded, tell no ids.
func replaced(was, is sink.Topic) bool { return was.ID != "" && is.ID != "" && was.ID != is.ID }

// expect returns what Kafka must have of a topic once its losses are stored.
func expect(was, is sink.Topic) sink.Topic {
	if replaced(was, is) {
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

// textOf returns a topic as it is stored: name, id and ends, with a blank between them.
func textOf(t sink.Topic) string {
	ends := make([]string, len(t.Ends))
	for p, end := range t.Ends {
		ends[p] = strconv.FormatInt(end, 10)
	}
	return t.Name + " " + t.ID + " " + strings.Join(ends, ",")
}

// parseTopic parses the result of textOf. It returns false for any other text.
func parseTopic(text string) (t sink.Topic, ok bool) {
	fields := strings.Split(text, " ")
	if len(fields) != 3 {
		return t, false
	}
	t.Name, t.ID = fields[0], fields[1]
	for end := range strings.SplitSeq(fields[2], ",") {
		n, err := strconv.ParseInt(end, 10, 64)
		if err != nil {
			return t, false
		}
		t.Ends = append(t.Ends, n)
	}
	return t, true
}
