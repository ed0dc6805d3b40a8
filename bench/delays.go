package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// partDelays measures how late delay messages are, on three nodes and three brokers.
	partDelays = "delays"

	delaysTables = 30
	// The busy partition gets busyRate transactions of busyWidth rows a second.
	busyRate, busyWidth = 200, 10
	// backlogDelay is long enough for the large statement to be published before it is due.
	backlogDelay = 30 * time.Second
)

func parseDelays(list string) (delays []time.Duration, err error) {
	for text := range strings.SplitSeq(list, ",") {
		delay, err := time.ParseDuration(text)
		if err != nil || delay < time.Second {
			return nil, fmt.Errorf("got %q: want a duration of at least 1s", text)
		}
		delays = append(delays, delay)
	}
	return delays, nil
}

// measureDelays returns the table of partDelays.
func (b *bench) measureDelays(ctx context.Context) (report string, err error) {
	r := &clusterRig{b: b}
	defer func() { err = errors.Join(err, r.close(ctx)) }()
	if err := r.start(ctx); err != nil {
		return "", err
	}
	if err := r.addTables(ctx, delaysTables); err != nil {
		return "", err
	}
	r.kafka.SetRoundTrip(2 * time.Millisecond)

	var text strings.Builder
	fmt.Fprintf(&text, "\nThree nodes, three brokers and %d partitions. How late delay messages are, by the brokers' timestamps:\n\n", delaysTables*partitions)
	text.WriteString("| delay | case | messages | least ms | p99 ms | most ms |\n|---|---|---|---|---|---|\n")
	for _, delay := range b.o.delays {
		rows, err := r.measureLateness(ctx, delay)
		if err != nil {
			return "", fmt.Errorf("a delay of %s: %w", delay, err)
		}
		b.progressf("%s", rows)
		text.WriteString(rows)
	}

	rate, err := r.measureDrain(ctx)
	if err != nil {
		return "", fmt.Errorf("a backlog of delay messages: %w", err)
	}
	fmt.Fprintf(&text, "\nA backlog of %d delay messages drains at %.0f a second.\n", b.o.statementRows, rate)
	return text.String(), nil
}

// delayCase is a workload of partDelays. Its rows have the IDs in (from, to].
type delayCase struct {
	name     string
	write    func(context.Context) error
	from, to int
}

// measureLateness runs the workloads one after the other, and returns their rows of the table.
func (r *clusterRig) measureLateness(ctx context.Context, delay time.Duration) (table string, err error) {
	nodes, err := r.startThreeNodes(ctx, delay)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, nodes.end(context.WithoutCancel(ctx))) }()

	log, err := r.newTopicLog(ctx, nodes.contender)
	if err != nil {
		return "", err
	}
	spread := func(ctx context.Context) error {
		return log.write(ctx, clusterCase{tables: delaysTables, rate: 100, width: 3})
	}

	// The nodes first form their consumer group, and share out the partitions.
	if err := spread(ctx); err != nil {
		return "", fmt.Errorf("warming up: %w", err)
	}
	if err := log.awaitGroup(ctx, delay); err != nil {
		return "", fmt.Errorf("warming up: %w", err)
	}

	cases := []delayCase{
		{name: "one busy partition", write: log.writeToOnePartition},
		{name: "one statement", write: log.writeStatement},
		{name: "all tables, after the statement", write: spread},
	}
	for i := range cases {
		cases[i].from = r.lastID
		if err := cases[i].write(ctx); err != nil {
			return "", fmt.Errorf("%s: %w", cases[i].name, err)
		}
		cases[i].to = r.lastID
	}

	if !wait.For(ctx, delay) {
		return "", context.Cause(ctx)
	}
	a, err := log.readAll(ctx)
	if err != nil {
		return "", err
	}

	var text strings.Builder
	for _, c := range cases {
		l := a.lateness(c.from-a.base, c.to-a.base, delay)
		fmt.Fprintf(&text, "| %s | %s | %d | %.0f | %.0f | %.0f |\n", delay, c.name, l.messages, milliseconds(l.least), milliseconds(l.p99), milliseconds(l.most))
	}
	return text.String(), nil
}

// measureDrain freezes the nodes until the delay messages of a large statement are all due, and
// returns how many of them are then sent in a second.
func (r *clusterRig) measureDrain(ctx context.Context) (rate float64, err error) {
	nodes, err := r.startThreeNodes(ctx, backlogDelay)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, nodes.end(context.WithoutCancel(ctx))) }()

	log, err := r.newTopicLog(ctx, nodes.contender)
	if err != nil {
		return 0, err
	}
	if err := log.writeStatement(ctx); err != nil {
		return 0, err
	}
	if err := log.awaitRecords(ctx, log.rows); err != nil {
		return 0, err
	}

	if err := nodes.signal(syscall.SIGSTOP); err != nil {
		return 0, err
	}
	wait.For(ctx, backlogDelay)
	thawed := time.Now().UnixNano()
	if err := nodes.signal(syscall.SIGCONT); err != nil {
		return 0, err
	}

	a, err := log.readAll(ctx)
	if err != nil {
		return 0, err
	}
	sent := slices.DeleteFunc(a.repeated, func(at int64) bool { return at < thawed })
	if len(sent) < log.rows/2 {
		return 0, fmt.Errorf("only %d of %d delay messages had to wait: want a smaller -statement", len(sent), log.rows)
	}
	slices.Sort(sent)

	// The nodes have lost their sessions, so the first and last messages are sent between
	// rebalances. The middle ones show the rate.
	middle := sent[len(sent)/10 : len(sent)*9/10+1]
	took := max(time.Duration(middle[len(middle)-1]-middle[0]), time.Millisecond)
	return float64(len(middle)) / took.Seconds(), nil
}

// threeNodes is a kafkasync cluster. Its contender is the node a.
type threeNodes struct {
	*contender

	others []*devstack.Process
}

func (r *clusterRig) startThreeNodes(ctx context.Context, delay time.Duration) (*threeNodes, error) {
	ids := []string{"a", "b", "c"}
	var entries []string
	for _, id := range ids {
		raft, raftErr := devstack.FreeAddress(ctx)
		http, httpErr := devstack.FreeAddress(ctx)
		if err := errors.Join(raftErr, httpErr); err != nil {
			return nil, err
		}
		entries = append(entries, fmt.Sprintf("{id: %s, raft: %q, http: %q}", id, raft, http))
	}
	dir, err := r.writeConfig("cluster: {nodes: ["+strings.Join(entries, ", ")+"]}", delay)
	if err != nil {
		return nil, err
	}

	n := &threeNodes{contender: &contender{name: withDelay, delay: delay}}
	for _, id := range ids[1:] {
		cmd, err := r.nodeCommand(ctx, dir, "--node", id)
		if err != nil {
			return nil, errors.Join(err, n.killOthers())
		}
		p, err := devstack.StartProcess(ownProgram, cmd, filepath.Join(dir, "log-"+id))
		if err != nil {
			return nil, errors.Join(err, n.killOthers())
		}
		n.others = append(n.others, p)
	}

	cmd, err := r.nodeCommand(ctx, dir, "--node", ids[0])
	if err == nil {
		n.run, err = r.startConnector(ctx, ownProgram, cmd)
	}
	if err != nil {
		return nil, errors.Join(err, n.killOthers())
	}
	return n, nil
}

func (n *threeNodes) signal(sig syscall.Signal) error {
	err := n.run.Signal(sig)
	for _, p := range n.others {
		err = errors.Join(err, p.Signal(sig))
	}
	return err
}

func (n *threeNodes) killOthers() (err error) {
	for _, p := range n.others {
		err = errors.Join(err, p.SignalAndWait(syscall.SIGKILL))
	}
	return err
}

func (n *threeNodes) end(ctx context.Context) error {
	return errors.Join(n.killOthers(), n.contender.end(ctx))
}

// topicLog writes rows, and reads their messages only at the end, so that no consumer competes
// with the nodes.
type topicLog struct {
	rig     *clusterRig
	who     *contender
	from    map[string]map[int32]kgo.Offset
	records int64 // in all topics, at the beginning
	base    int   // the last ID before the first row
	rows    int
}

func (r *clusterRig) newTopicLog(ctx context.Context, who *contender) (*topicLog, error) {
	from, err := r.topicEnds(ctx, r.topics)
	if err != nil {
		return nil, err
	}
	return &topicLog{rig: r, who: who, from: from, records: sumOffsets(from), base: r.lastID}, nil
}

func sumOffsets(topics map[string]map[int32]kgo.Offset) (sum int64) {
	for _, ends := range topics {
		for _, end := range ends {
			sum += end.EpochOffset().Offset
		}
	}
	return sum
}

func (l *topicLog) write(ctx context.Context, c clusterCase) error {
	w := l.rig.planWrites(c, 0, l.rig.b.o.cluster.lasts)
	l.rows += len(w.arrivals.seen)

	_, err := w.write(ctx, l.rig.db, func(int64) {})
	return err
}

func (l *topicLog) writeStatement(ctx context.Context) error {
	return l.write(ctx, clusterCase{tables: 1})
}

// writeToOnePartition inserts rows whose keys all belong to the first partition of t1's topic.
func (l *topicLog) writeToOnePartition(ctx context.Context) error {
	r := l.rig
	txs := int(r.b.o.cluster.lasts.Seconds() * busyRate)
	partitioner := kgo.StickyKeyPartitioner(nil).ForTopic(r.topics[0])

	var values []string
	for len(values) < txs*busyWidth {
		r.lastID++
		id := strconv.Itoa(r.lastID)
		if partitioner.Partition(&kgo.Record{Key: []byte(id)}, partitions) == 0 {
			values = append(values, "("+id+", 'x')")
		}
	}
	l.rows += len(values)

	insert := func(tx int64) string {
		return "INSERT INTO t1 VALUES " + strings.Join(values[(tx-1)*busyWidth:tx*busyWidth], ", ")
	}
	times := &rowTimestamps{committed: make([]atomic.Int64, txs+1)}
	_, err := writeAtFixedRate(ctx, r.db, busyRate, times, insert, func(int64) {})
	return err
}

// awaitGroup waits for the delay messages of the rows so far. A delay that is longer than the
// group's start needs no such wait.
func (l *topicLog) awaitGroup(ctx context.Context, delay time.Duration) error {
	if delay > stallTimeout {
		return nil
	}
	return l.awaitRecords(ctx, 2*l.rows)
}

// awaitRecords waits until the topics have grown by n records.
func (l *topicLog) awaitRecords(ctx context.Context, n int) error {
	ctx, cancel := context.WithTimeout(ctx, 3*stallTimeout)
	defer cancel()

	var got int64
	err := pollEvery(ctx, time.Second, func() (bool, error) {
		ends, err := l.rig.topicEnds(ctx, l.rig.topics)
		got = sumOffsets(ends) - l.records
		return got >= int64(n), errors.Join(err, l.who.run.checkAlive())
	})
	if err != nil {
		return fmt.Errorf("waiting for %d messages, of which %d came: %w", n, got, err)
	}
	return nil
}

// readAll waits for both messages of every row, and returns their timestamps.
func (l *topicLog) readAll(ctx context.Context) (*clusterArrivals, error) {
	if err := l.awaitRecords(ctx, 2*l.rows); err != nil {
		return nil, err
	}

	a := newClusterArrivals(l.base, l.rig.lastID-l.base)
	stop, err := l.rig.readWithFranz(ctx, l.from, a)
	if err != nil {
		return nil, err
	}
	defer stop()

	return a, l.who.await(ctx, &a.delayed, l.rows)
}
