package stream

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// PartSustained is the name of the part that Sustained measures.
const PartSustained = "sustained"

// Sustained is the part that drains a backlog of minutes rather than seconds. All readers are
// stopped while it is written, and then read the same WAL or binlog in turn.
type Sustained struct {
	changes int
	sizes   []int
}

// AddFlags declares the flags.
func (s *Sustained) AddFlags(flags *flag.FlagSet) {
	flags.IntVar(&s.changes, "backlog", 10_000_000, "`changes` in each backlog of the part "+PartSustained)

	parse := func(text string) (int, bool) {
		n, err := strconv.Atoi(text)
		return n, err == nil && n > 0
	}
	rig.ListFlag(flags, &s.sizes, "backlog-rows", "1,1000", "the `rows` of a transaction, for each backlog", parse, "a positive number")
}

// Validate checks the flags.
func (s *Sustained) Validate(o *rig.Options) error {
	if largest := slices.Max(s.sizes); o.Runs(PartSustained) && largest > min(s.changes, o.Rows) {
		return fmt.Errorf("-backlog-rows has %d: want at most -backlog (%d) and -rows (%d)", largest, s.changes, o.Rows)
	}
	return nil
}

// Measure returns a table with the medians of the rounds.
func (s *Sustained) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	products, err := newPipeline(ctx, r, database.Name, rig.Topic)
	if err != nil {
		return "", err
	}
	earlier, err := newEarlierPipelines(ctx, r)
	if err != nil {
		return "", err
	}
	if err := (bareProducer{r}).warmKafka(ctx); err != nil {
		return "", err
	}

	var text strings.Builder
	fmt.Fprintf(&text, "\nA backlog of %d changes on %s.\n\n", s.changes, r.DB.Labels().Server)
	text.WriteString(report.Header("rows a transaction", "reader", "changes/s", "kafkasync's rate divided by it",
		"its CPU, µs a change", "of that librdkafka", "the server's sender", "other processes",
		"peak memory after a quarter, MB", "at the end, MB"))

	for _, size := range s.sizes {
		b := &backlog{
			pipeline: products,
			earlier:  earlier,
			work:     database.Backlog{Transactions: s.changes / size, Size: size, Products: r.Rows},
			drains:   map[string][]drain{},
		}

		for round := range r.Rounds {
			if err := b.measure(ctx, round); err != nil {
				return "", fmt.Errorf("transactions of %d rows: %w", size, err)
			}
		}
		text.WriteString(b.rows())
	}
	return text.String(), nil
}

// newEarlierPipelines returns the program of -before, if any, with a position of its own.
func newEarlierPipelines(ctx context.Context, r *rig.Rig) ([]*pipeline, error) {
	if r.Before == "" {
		return nil, nil
	}

	p, err := newPipeline(ctx, r, "earlier", rig.Topic)
	if err != nil {
		return nil, err
	}
	return []*pipeline{p.earlier()}, nil
}

// backlog measures all readers on one size of transactions.
type backlog struct {
	*pipeline

	earlier []*pipeline // see newEarlierPipelines

	work database.Backlog
	end  database.Position // of the latest backlog

	names  []string // of the readers, kafkasync first
	drains map[string][]drain
}

// drain is one reading of a backlog.
type drain struct {
	sample

	earlyPeak int64 // the peak memory after a quarter of the changes; 0 if unknown
}

// backlogReader is stopped at the beginning of a backlog.
type backlogReader struct {
	name  string
	drain func(context.Context) (drain, error)
}

// measure writes a backlog, and lets each reader drain it. Their order rotates with the round.
func (b *backlog) measure(ctx context.Context, round int) (err error) {
	if err := b.skipToLogEnd(ctx, b.earlier...); err != nil {
		return err
	}

	all := []backlogReader{b.kafkasyncReader(ours, b.pipeline)}
	for _, p := range b.earlier {
		all = append(all, b.kafkasyncReader(rig.EarlierLabel, p))
	}

	if b.Peer == program.Debezium {
		p, startErr := debezium{Rig: b.Rig, tuned: true, cold: true}.start(ctx)
		if startErr != nil {
			return startErr
		}
		defer func() { err = errors.Join(err, p.end(context.WithoutCancel(ctx))) }()

		// Kafka Connect stores its offsets when it shuts down.
		if err := p.End(p.Newest(), syscall.SIGTERM); err != nil {
			return err
		}
		resume := func(ctx context.Context) (drain, error) { return b.drainWithDebezium(ctx, p) }
		all = append(all, backlogReader{"Debezium " + devstack.DebeziumVersion + ", tuned", resume})
	}

	own, err := b.serversOwnReader(ctx)
	if err != nil {
		return err
	}
	all = append(all, own)
	b.names = slicesx.Map(all, func(r backlogReader) string { return r.name })

	if err := b.write(ctx); err != nil {
		return err
	}

	for i := range all {
		if err := b.measureReader(ctx, all[(i+round)%len(all)]); err != nil {
			return err
		}
	}
	return nil
}

func (b *backlog) write(ctx context.Context) (err error) {
	began := time.Now()
	if err := b.DB.WriteBacklog(ctx, b.work); err != nil {
		return err
	}
	b.Progressf("%d transactions written in %.0f s", b.work.Transactions, time.Since(began).Seconds())

	if b.end, err = b.DB.LogEnd(ctx); err != nil {
		return err
	}
	return b.DB.CommitDummyUpdate(ctx) // see readers.write
}

func (b *backlog) measureReader(ctx context.Context, r backlogReader) error {
	if err := errors.Join(b.DB.EndSenders(ctx), b.AwaitIdle(ctx)); err != nil {
		return err
	}

	d, err := r.drain(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", r.name, err)
	}

	b.Progressf("transactions of %d rows: %s: %s", b.work.Size, r.name, d.sample)
	b.drains[r.name] = append(b.drains[r.name], d)
	return nil
}

func (b *backlog) kafkasyncReader(name string, node *pipeline) backlogReader {
	return backlogReader{name, func(ctx context.Context) (d drain, _ error) {
		before, err := b.Admin.Count(ctx, node.topic)
		if err != nil {
			return d, err
		}

		err = node.run(ctx, func(p *Publisher) (err error) {
			d, err = p.measureDrain(ctx, before, b.work.Changes())
			return err
		})
		return d, err
	}}
}

func (b *backlog) drainWithDebezium(ctx context.Context, p *Publisher) (drain, error) {
	before, err := p.count(ctx)
	if err != nil {
		return drain{}, err
	}
	if err := p.Program.Start(ctx); err != nil {
		return drain{}, err
	}

	d, err := p.measureDrain(ctx, before, b.work.Changes())
	return d, errors.Join(err, p.Kill())
}

// measureDrain measures a program from the moment that it connects, until the topic has grown from
// a number of messages by the changes.
func (p *Publisher) measureDrain(ctx context.Context, before, changes int) (d drain, _ error) {
	sender, err := p.awaitSender(ctx)
	if err != nil {
		return d, err
	}

	d.sample, err = meter{p.PID(), sender}.measure(changes, func() (err error) {
		if err := p.awaitMessages(ctx, before+changes/4); err != nil {
			return err
		}
		if d.earlyPeak, err = machine.PeakMemory(p.PID()); err != nil {
			return err
		}
		return p.awaitMessages(ctx, before+changes)
	})
	return d, err
}

// serversOwnReader returns the reader that comes with the database. It discards what it reads.
func (b *backlog) serversOwnReader(ctx context.Context) (backlogReader, error) {
	if pg, isPostgres := b.DB.(*database.Postgres); isPostgres {
		return backlogReader{recvlogicalLabel, func(ctx context.Context) (drain, error) {
			s, err := measureRecvlogical(ctx, pg, b.work.Changes(), b.end)
			return drain{sample: s}, err
		}}, nil
	}

	name, cmd, err := b.DB.(*database.MySQL).NewBinlogReader(ctx)
	read := func(context.Context) (drain, error) { return measureBinlogReader(cmd, b.work.Changes()) }
	return backlogReader{name + " to /dev/null", read}, err
}

func measureBinlogReader(cmd *exec.Cmd, changes int) (drain, error) {
	var complaints bytes.Buffer
	cmd.Stderr = &complaints

	began := time.Now()
	if err := cmd.Run(); err != nil {
		return drain{}, fmt.Errorf("reading: %w: %s", err, &complaints)
	}

	cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return drain{sample: sample{rows: changes, took: time.Since(began), cpu: cpu}}, nil
}

// rows returns a row of the table for each reader.
func (b *backlog) rows() string {
	var text strings.Builder
	for _, name := range b.names {
		median := func(format string, figure func(drain) float64) string {
			return report.UnlessZero(format, report.Median(slicesx.Map(b.drains[name], figure)))
		}
		ratios := report.Ratios(slicesx.Map(b.drains[ours], drain.rowsPerSecond), slicesx.Map(b.drains[name], drain.rowsPerSecond))

		text.WriteString(report.Row(strconv.Itoa(b.work.Size), name,
			median("%.0f", drain.rowsPerSecond),
			fmt.Sprintf("%.2f", report.Median(ratios)),
			median("%.1f", drain.cpuPerRow),
			median("%.1f", func(d drain) float64 { return d.microsecondsPerRow(d.librdkafka) }),
			median("%.1f", func(d drain) float64 { return d.microsecondsPerRow(d.sender) }),
			median("%.1f", func(d drain) float64 { return d.microsecondsPerRow(d.others) }),
			median("%.0f", func(d drain) float64 { return report.Megabytes(d.earlyPeak) }),
			median("%.0f", drain.peakMegabytes)))
	}
	return text.String()
}
