package status

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// monitored is the topic products, its consumer groups, and the leader's monitor.
type monitored struct {
	t       *testing.T
	kafka   *grouptest.Kafka
	scanner *grouptest.Scanner
	monitor *consumerMonitor

	offsets map[string]int64 // by group, in every partition
	report  group.Report     // of every group

	isNameTaken bool
}

func withMonitor(t *testing.T, partitions int, test func(m *monitored)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := &monitored{t: t, kafka: grouptest.New(), offsets: map[string]int64{"indexer": 0}}
		m.kafka.CreateTopic("products", partitions, false)
		m.kafka.CreateTopic("dead", 1, false)
		m.scanner = &grouptest.Scanner{Kafka: m.kafka}

		m.monitor = &consumerMonitor{
			topics:   func() map[string]bool { return map[string]bool{"products": true} },
			vacant:   func() map[string]bool { return map[string]bool{} },
			ask:      m.list,
			remember: func(context.Context, roster.Poll) (roster.Unwatched, error) { return roster.Unwatched{}, nil },
			log:      slog.New(slog.DiscardHandler),
			lags:     lagMeter{reader: m.scanner},
			letters:  letterMonitor{kafka: m.scanner, mayDelete: func() bool { return !m.isNameTaken }, log: slog.New(slog.DiscardHandler)},
		}
		test(m)
	})
}

func (m *monitored) list(ctx context.Context, _ kafka.GroupQuery) (listing kafka.GroupListing, _ error) {
	partitions, err := m.scanner.Partitions(ctx, "products")
	for name, offset := range m.offsets {
		t := kafka.GroupTopic{Topic: "products", Next: map[int32]int64{}, Ends: map[int32]int64{}, Reports: map[int32]group.Report{}}
		for _, p := range partitions {
			t.Next[p.Number] = offset
			t.Ends[p.Number] = p.End
			t.Reports[p.Number] = m.report
			t.Behind += p.End - offset
		}
		listing.Groups = append(listing.Groups, kafka.Group{Name: name, Running: true, Topics: []kafka.GroupTopic{t}})
	}
	return listing, err
}

func recordOf(message kafkasync.Message) broker.Record {
	message.Op = kafkasync.Updated
	message.Table = "public.products"
	message.Committed = time.Now()

	headers, _ := message.AppendHeaders(nil, nil)
	return broker.Record{Key: message.Key, Headers: headers}
}

func (m *monitored) write(topic string, partition int, r broker.Record) {
	m.kafka.Append(topic, partition, grouptest.Record{Key: r.Key, Headers: r.Headers})
}

func (m *monitored) publish(message kafkasync.Message) { m.write("products", 0, recordOf(message)) }

// pass polls for a time, and returns the last status.
func (m *monitored) pass(d time.Duration) *api.Status {
	m.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); {
		<-time.After(roster.PollEvery)
		if err := m.monitor.pollOnce(m.t.Context()); err != nil {
			m.t.Fatal(err)
		}
	}
	return &api.Status{Consumers: m.monitor.status(), ConsumersKnown: true}
}

// wantLag checks the lag of every group after a time, and the fetches so far.
func (m *monitored) wantLag(after time.Duration, want string, maxFetches int) {
	m.t.Helper()
	for _, c := range m.pass(after).Consumers {
		got := "unknown"
		if c.LagSeconds != nil {
			got = fmt.Sprint(*c.LagSeconds)
		}
		if got != want || m.scanner.Fetches() > maxFetches {
			m.t.Errorf("%s: got the lag %s after %d fetches, want %s after at most %d", c.Group, got, m.scanner.Fetches(), want, maxFetches)
		}
	}
}

func TestLag_CostsNothingWhileGroupKeepsUp(t *testing.T) {
	withMonitor(t, 1, func(m *monitored) {
		m.wantLag(time.Hour, "0", 0)

		for offset := range int64(20) {
			m.offsets["indexer"] = offset
			m.publish(kafkasync.Message{})
			m.wantLag(roster.PollEvery, "0", 0)
		}
	})
}

func TestLag_IsAgeOfOldestChangeForThisGroup(t *testing.T) {
	withMonitor(t, 1, func(m *monitored) {
		m.publish(kafkasync.Message{Delayed: time.Minute})
		m.publish(kafkasync.Message{For: "cache"})
		m.wantLag(roster.PollEvery, "unknown", 0)
		m.wantLag(time.Hour, "0", 1)

		m.publish(kafkasync.Message{})
		m.wantLag(time.Minute, "60", 2)
		m.publish(kafkasync.Message{For: "indexer"})
		m.wantLag(time.Hour, "3660", 2)

		m.offsets["indexer"] = 3
		m.wantLag(time.Minute, "3660", 3)
		m.offsets["indexer"] = 0 // a reset
		m.wantLag(time.Minute, "3780", 4)
		m.offsets["indexer"] = 4
		m.wantLag(roster.PollEvery, "0", 4)
	})
}

func TestLag_IsSearchedWithinBudget(t *testing.T) {
	withMonitor(t, maxSearches, func(m *monitored) {
		delayed := recordOf(kafkasync.Message{Delayed: time.Minute})
		for p := range maxSearches {
			m.write("products", p, delayed)
		}
		for range maxSearchedRecords / maxSearches {
			m.write("products", 0, delayed)
		}
		m.publish(kafkasync.Message{})

		m.wantLag(2*roster.PollEvery, "unknown", maxSearches)
		m.wantLag(roster.PollEvery, "30", maxSearches+1)
	})
}

func TestLag_OfManyGroupsIsFoundInTurns(t *testing.T) {
	withMonitor(t, 1, func(m *monitored) {
		for i := range 3*maxSearchReads - 1 {
			m.offsets[fmt.Sprint("group", i)] = 0
		}
		m.publish(kafkasync.Message{})

		m.pass(2 * roster.PollEvery)
		if got := m.scanner.Fetches(); got != maxSearchReads {
			t.Errorf("got %d fetches in one poll, want %d", got, maxSearchReads)
		}
		m.wantLag(2*roster.PollEvery, "40", 3*maxSearchReads)
	})
}

func TestLag_AsksForGrant(t *testing.T) {
	withMonitor(t, 1, func(m *monitored) {
		m.scanner.Refuse(ck.NewError(ck.ErrTopicAuthorizationFailed, "", false))
		m.publish(kafkasync.Message{})
		m.wantLag(10*time.Minute, "unknown", 10)
		if note := health.ConsumerListingNote(m.pass(0)); !strings.Contains(note, "operation Read") {
			t.Errorf("got the note %q, want the grant", note)
		}

		m.scanner.Refuse(nil)
		m.wantLag(time.Minute, "660", 11)
	})
}

func TestRepair_IsNotHealedIfConsumerIgnoresSweeps(t *testing.T) {
	for ignores, want := range map[bool]string{false: api.Healed, true: api.SweepIgnored} {
		withMonitor(t, 1, func(m *monitored) {
			m.report.IgnoresSweeps = ignores
			m.publish(kafkasync.Message{Sweep: 1})
			ended := time.Now()

			m.pass(time.Minute)
			unread := m.monitor.stateOfRepair("products", ended)
			m.offsets["indexer"] = 1
			m.pass(time.Minute)

			if got := m.monitor.stateOfRepair("products", ended); unread != api.SentAgain || got != want {
				t.Errorf("got %q and then %q, want %q and %q", unread, got, api.SentAgain, want)
			}
		})
	}
}

// wantProblem checks that the status has one problem, with all texts, or none without texts.
func (m *monitored) wantProblem(after time.Duration, texts ...string) {
	m.t.Helper()
	problems := health.UnmergedProblems(diagnosistest.Status(*m.pass(after)))
	if len(problems) != min(1, len(texts)) {
		m.t.Fatalf("got the problems %+v, want one for %q", problems, texts)
	}

	for _, text := range texts {
		if p := problems[0]; !strings.Contains(p.What+"\n"+p.Detail+"\n"+p.Fix, text) {
			m.t.Errorf("got %+v, want %q", p, text)
		}
	}
}

func TestStalledConsumer_ProblemNamesTheMessage(t *testing.T) {
	withMonitor(t, 1, func(m *monitored) {
		m.publish(kafkasync.Message{Key: []byte("12"), Delayed: time.Minute})
		m.publish(kafkasync.Message{Key: []byte("13")})
		m.wantProblem(time.Minute)

		m.offsets["indexer"] = 1
		const skip = "kafkasync consumer skip indexer --topic products --partition 0 --offset 1"
		m.wantProblem(3*time.Minute, "has made no progress", `the row "13" of public.products`, skip)

		m.report.Blocked = true
		m.wantProblem(roster.PollEvery, "is blocked by the message at offset 1 of partition 0 of topic products", `"13"`, skip)
	})
}

func TestDeadLetters_AreProblemUntilResolved(t *testing.T) {
	withMonitor(t, 1, func(m *monitored) {
		rowOf := func(key string) broker.Record { return recordOf(kafkasync.Message{Key: []byte(key)}) }
		bury := func(consumer, key string) {
			m.write("dead", 0, deadletter.Annotate(rowOf(key),
				[2]string{deadletter.HeaderConsumer, consumer}, [2]string{deadletter.HeaderTopic, "products"}))
		}

		m.report.DeadLetters = "dead"
		bury("indexer", "1")
		bury("indexer", "1")
		bury("indexer", "2")
		bury("cache", "3")
		m.wantProblem(time.Hour, "open dead letters for 2 rows", "kafkasync dlq redrive dead --consumer indexer --yes")
		if got := m.scanner.Fetches(); got != 1 {
			t.Errorf("got %d fetches, want 1", got)
		}

		m.report.LettersDenied = true
		m.write("dead", 0, deadletter.Resolution("indexer", "products", rowOf("1")))
		m.wantProblem(roster.PollEvery, "for 1 row", "grant the consumer's Kafka user the operation Read on the topic dead")

		m.write("dead", 0, deadletter.ResolutionOfAll("indexer"))
		m.wantProblem(roster.PollEvery)

		m.scanner.Refuse(ck.NewError(ck.ErrTopicAuthorizationFailed, "", false))
		bury("indexer", "4")
		m.wantProblem(roster.PollEvery, "cannot be read", "grant kafkasync's Kafka user the operation Read on the topic dead")
	})
}

func TestConsumerMonitor_ShowsTopicOfDroppedTableOnlyWhileItIsAssigned(t *testing.T) {
	for _, isAssigned := range []bool{false, true} {
		withMonitor(t, 1, func(m *monitored) {
			m.publish(kafkasync.Message{})
			m.monitor.topics, m.monitor.vacant = m.monitor.vacant, m.monitor.topics
			m.monitor.ask = func(ctx context.Context, q kafka.GroupQuery) (kafka.GroupListing, error) {
				listing, err := m.list(ctx, q)
				listing.Assigned = map[string]map[string]bool{}
				for _, name := range q.GroupsToDescribe(&listing) {
					listing.Assigned[name] = map[string]bool{"products": isAssigned}
				}
				return listing, err
			}

			if err := m.monitor.pollOnce(m.t.Context()); err != nil {
				m.t.Fatal(err)
			}
			if got := m.monitor.status(); len(got) > 0 != isAssigned {
				m.t.Errorf("got the consumers %+v, want one only if the topic is assigned (%t)", got, isAssigned)
			}
		})
	}
}

func TestDeadLetters_ClosedOnesAreDeletedByOwnerWithACL(t *testing.T) {
	withMonitor(t, 1, func(m *monitored) {
		wantRecords := func(want int, note string) {
			t.Helper()
			gotNote := health.ConsumerListingNote(m.pass(retryDeniedAfter + roster.PollEvery))
			if got := len(m.kafka.PartitionRecords("dead", 0)); got != want || gotNote != note {
				t.Errorf("got %d records and the note %q, want %d and %q", got, gotNote, want, note)
			}
			m.wantProblem(roster.PollEvery)
		}

		m.report.DeadLetters = "dead"
		m.write("dead", 0, deadletter.ResolutionOfAll("indexer"))
		wantRecords(1, "")

		<-time.After(deadletter.Retention + time.Hour)
		m.isNameTaken = true
		wantRecords(1, "")

		m.isNameTaken = false
		m.scanner.RefuseDeletes(ck.NewError(ck.ErrTopicAuthorizationFailed, "", false))
		wantRecords(1, "closed dead letters stay in Kafka until you grant kafkasync's Kafka user the operation Delete on the dead-letter topics")

		m.scanner.RefuseDeletes(nil)
		wantRecords(0, "")
	})
}
