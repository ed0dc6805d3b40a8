package consumer

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// lettersEvery is how often a process reads what other processes and 'dlq discard' have written,
	// and sends its repeats.
	lettersEvery = time.Minute
	// lettersTimeout limits one such read. The next one continues it.
	lettersTimeout = 10 * time.Second
)

// deadLetterTopic is Config.DeadLetters, for one session in the group. It is nil without that topic.
//
// It resolves the letters whose rows succeed. No failure to do so holds up a partition: the letters
// then stay open, and a redrive resolves them.
type deadLetterTopic struct {
	consumer string
	open     *deadletter.Set
	sender   broker.Sender
	reader   scan.Reader
	log      *slog.Logger
	repeats  repeats

	isRequired bool // see catchUp
	catchingUp wait.Mutex
	isBehind   atomic.Bool // a partition's former owner may have sent letters since the last read
	denied     atomic.Bool // the last read was refused
	failing    atomic.Bool // the last read has failed
}

func (r *run) openDeadLetterTopic(ctx context.Context) (*deadLetterTopic, error) {
	sender, reader, err := r.broker.OpenDeadLetters(ctx, r.cfg.DeadLetters)
	if err != nil {
		return nil, err
	}

	return &deadLetterTopic{
		consumer:   r.cfg.Name,
		open:       r.openRows,
		sender:     sender,
		reader:     reader,
		log:        r.log.With("dead_letters", r.cfg.DeadLetters),
		isRequired: r.traits.isOnChange(),
	}, nil
}

// startFollowing keeps the open rows current, until the returned function closes the clients.
func (t *deadLetterTopic) startFollowing(ctx context.Context) (closeTopic func()) {
	ctx, stop := context.WithCancel(ctx)

	var following sync.WaitGroup
	following.Go(func() {
		for wait.For(ctx, lettersEvery) {
			_ = t.read(ctx) // it is logged
			t.sendRepeats(ctx)
		}
	})

	return func() {
		stop()
		following.Wait()

		t.sendRepeats(context.WithoutCancel(ctx))
		t.reader.Close()
		t.sender.Close()
	}
}

func (t *deadLetterTopic) send(ctx context.Context, letters []broker.Record) error {
	if len(letters) == 0 {
		return nil
	}
	return t.sender.Send(ctx, letters)
}

func (t *deadLetterTopic) read(ctx context.Context) error {
	reading, cancel := context.WithTimeout(ctx, lettersTimeout)
	defer cancel()

	err := t.open.Update(reading, t.reader)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	t.denied.Store(rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed))
	if wasFailing := t.failing.Swap(err != nil); err != nil && !wasFailing {
		t.log.WarnContext(ctx, "the dead-letter topic cannot be read, so a dead letter may stay open although its row succeeds", "err", err)
	}
	return err
}

func (t *deadLetterTopic) isDenied() bool { return t != nil && t.denied.Load() }

// expectLettersOfOthers is called when a partition is assigned.
func (t *deadLetterTopic) expectLettersOfOthers() {
	if t != nil {
		t.isBehind.Store(true)
	}
}

// catchUp returns once the topic has been read since the last assignment. After an error, it tries
// again only for an OnChange, which cannot do without the open letters.
func (t *deadLetterTopic) catchUp(ctx context.Context) error {
	t.catchingUp.Lock()
	defer t.catchingUp.Unlock()

	if !t.isBehind.Swap(false) {
		return nil
	}

	err := t.read(ctx)
	if err != nil && t.isRequired {
		t.isBehind.Store(true)
	}
	return err
}

// resolve closes the letters that an attempt has repaired. failed holds the attempted messages that
// have not succeeded. Both are sorted by offset.
func (t *deadLetterTopic) resolve(ctx context.Context, attempted, failed []kafkasync.Message) {
	if t == nil || len(attempted) == len(failed) {
		return
	}

	_ = t.catchUp(ctx) // at worst, a letter stays open
	if t.open.IsEmpty() {
		return
	}

	repairs := t.findRepairs(attempted, failed)
	if len(repairs) == 0 {
		return
	}

	t.repeats.mu.Lock()
	defer t.repeats.mu.Unlock()

	resolutions := make([]broker.Record, len(repairs))
	for i := range repairs {
		m := &repairs[i]
		resolutions[i] = deadletter.ForChange(deadletter.Resolution(t.consumer, m.Topic, recordOf(m)), t.open.ChangeID(m))
	}

	if err := t.sender.Send(ctx, resolutions); err != nil {
		t.log.WarnContext(ctx, "dead letters stay open although their rows have succeeded, because their topic cannot be written",
			"count", len(repairs), "err", err)
		return
	}

	for i := range repairs {
		t.open.NoteResolution(&repairs[i])
	}
	t.log.InfoContext(ctx, "the rows of dead letters have succeeded", "count", len(repairs))
}

func (t *deadLetterTopic) findRepairs(attempted, failed []kafkasync.Message) (repairs []kafkasync.Message) {
	for i := range attempted {
		m := &attempted[i]
		if len(failed) > 0 && failed[0].Offset == m.Offset {
			failed = failed[1:]
			continue
		}

		if t.open.IsRepairedBy(t.open.RowOf(m)) {
			repairs = append(repairs, *m)
		}

		// A sweep is also an ordinary message about its row.
		if m.Sweep > 0 {
			row := *m
			row.Sweep = 0
			if t.open.IsRepairedBy(t.open.RowOf(&row)) {
				repairs = append(repairs, row)
			}
		}
	}
	return repairs
}
