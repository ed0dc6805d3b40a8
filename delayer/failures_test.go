package delayer

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

func TestRun_ResendsAfterPublishFailure(t *testing.T) {
	const delay = 5 * time.Second
	for _, point := range []string{"Publish, before", "Publish, half", "Publish, after"} {
		t.Run(point, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.topic("products", 2, delay)
				w.send("products", 1, 20, delay)

				n := w.node(nil)
				failure := errors.New("the sink has failed")
				publishes := 0
				n.point = func(name string) error {
					if name == point {
						publishes++
						if publishes == 2 { // the first is the one that shows the brokers' clock
							return failure
						}
					}
					return nil
				}

				r := n.run(delay)
				if err := <-r.done; !errors.Is(err, failure) {
					t.Fatalf("got the error %v, want the sink's error", err)
				}

				again := n.run(delay)
				w.sleep(delay)
				again.stop()

				a := w.audit()
				a.assertCorrect(t)
				maxRepeats := map[string]int{"Publish, before": 0, "Publish, half": 10, "Publish, after": 19}[point]
				if len(a.repeats) > maxRepeats {
					t.Errorf("got %d repeats, want no more than the %d of the batch that arrived",
						len(a.repeats), maxRepeats)
				}
			})
		})
	}
}

// If a partition is revoked while a batch is in flight, the batch is acknowledged and committed
// first.
func TestRevoke_FinishesBatchInFlight(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 4, delay)
		one := w.node(nil).run(delay)
		w.send("products", 1, 1, delay) // shows the brokers' clock
		w.sleep(time.Second)
		w.send("products", 2, 100, delay)
		w.sleep(delay - 500*time.Millisecond)

		w.stall()
		w.sleep(time.Second) // all of them are in flight

		two := w.node(nil).run(delay)
		w.sleep(2 * time.Second)
		w.resume()
		w.sleep(time.Second)

		w.send("products", 101, 200, delay)
		w.sleep(2 * delay)
		one.stop()
		two.stop()

		a := w.audit()
		a.assertCorrect(t)
		if len(a.repeats) != 0 {
			t.Errorf("got %d repeats, want none", len(a.repeats))
		}
		first, second := one.counts("products").Resent, two.counts("products").Resent
		if first == 0 || second == 0 || first+second != 200 {
			t.Errorf("got %d and %d re-sent, want 200 in all, and some by each", first, second)
		}
	})
}

func TestRevoke_WaitsForUnacknowledgedBatchOnlyUntilGracePeriodEnds(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 4, delay)
		w.send("products", 1, 100, delay)
		one := w.node(nil).run(delay)
		w.sleep(time.Second)

		w.stall()
		w.sleep(delay) // a batch is in flight

		two := w.node(nil).run(delay)
		w.sleep(revokeGrace + time.Second)
		if got := w.Group("kafkasync-delayer-5000").PartitionsPerMember(); !slices.Equal(got, []int{2, 2}) {
			t.Errorf("got partitions shared as %v, want 2 each", got)
		}

		w.resume()
		w.sleep(2 * delay)
		one.stop()
		two.stop()

		a := w.audit()
		a.assertCorrect(t)
		if got := len(a.repeats); got == 0 || got > 100 {
			t.Errorf("got %d repeats, want those that were in flight", got)
		}
	})
}

// A member is frozen for longer than its session timeout, and then resumes.
func TestFrozenMember_ResendsNothingAfterSessionTimeout(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 4, delay)
		first, second := w.node(nil), w.node(nil)
		one := first.run(delay)
		w.sleep(time.Second)
		two := second.run(delay)
		w.sleep(time.Second)

		for row := range 400 {
			w.send("products", row, row, delay)
			w.sleep(50 * time.Millisecond)
			switch row {
			case 100:
				first.freeze()
			case 300:
				first.thaw() // it holds messages that have become due meanwhile
			}
		}

		w.sleep(2 * delay)
		one.stop()
		two.stop()

		a := w.audit()
		a.assertCorrect(t)
		for _, r := range a.repeats {
			if r.By == &first.process {
				t.Errorf("got a repeat by the thawed member, want none: nothing was in flight")
			}
		}
		if maxRepeats := int(commitEvery/(50*time.Millisecond)) + 1; len(a.repeats) > maxRepeats {
			t.Errorf("got %d repeats by the other one, want no more than was sent since the last commit",
				len(a.repeats))
		}
	})
}

// A member is frozen while it publishes a batch.
func TestFrozenMember_DuplicatesOnlyInFlightBatch(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 4, delay)
		first, second := w.node(nil), w.node(nil)
		publishes := 0
		first.point = func(name string) error {
			if name == "Publish, before" {
				publishes++
				if publishes == 2 { // with all but the one that shows the brokers' clock
					first.freeze()
				}
			}
			return nil
		}

		w.send("products", 1, 100, delay)
		one := first.run(delay)
		w.sleep(delay + time.Second)
		two := second.run(delay)
		w.sleep(sessionTimeout + time.Second)

		thawed := time.Now()
		first.thaw()
		w.sleep(2 * delay)
		one.stop()
		two.stop()

		a := w.audit()
		a.assertCorrect(t)

		inFlight := 0
		for _, r := range a.repeats {
			if r.By == &first.process {
				inFlight++
				if late := r.Real.Sub(thawed); late > 100*time.Millisecond {
					t.Errorf("got a repeat %s after the thaw, want only the batch that was in flight", late)
				}
			}
		}
		if inFlight != 99 || len(a.repeats) > 100 { // the first one was not committed yet
			t.Errorf("got %d repeats, %d of them by the thawed member, want the 99 that were in flight",
				len(a.repeats), inFlight)
		}
	})
}

// A member is frozen, for less than its session timeout, between reading the clock and taking
// records.
func TestDelayer_DoesNotResendEarlyIfProcessPausesBeforeAFetch(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		n := w.node(nil)
		taking := 0
		n.point = func(name string) error {
			if name == "Take, before" {
				taking++
				if taking == 50 {
					wait.For(t.Context(), 4*time.Second)
				}
			}
			return nil
		}

		r := n.run(delay)
		for row := range 100 {
			w.send("products", row, row, delay)
			w.sleep(100 * time.Millisecond)
		}
		w.sleep(delay + time.Second)
		r.stop()

		w.audit().assertCorrect(t) // the delay messages are late by the time for which it was frozen
	})
}

func TestShutdown_FinishesBatchAndCommits(t *testing.T) {
	const delay = 5 * time.Second
	tests := []struct {
		name    string
		resumed time.Duration // after the stop
		repeats bool
	}{
		{"what is in flight is acknowledged in time", time.Second, false},
		{"Kafka does not acknowledge any more", time.Minute, true},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.topic("products", 2, delay)
				w.send("products", 1, 50, delay)
				r := w.node(nil).run(delay)
				w.sleep(time.Second)

				w.stall()
				w.sleep(delay)
				timer := time.AfterFunc(tt.resumed, w.resume)
				defer timer.Stop()
				if took := r.stop(); took < min(tt.resumed, inFlightGracePeriod) ||
					took > inFlightGracePeriod+time.Second {
					t.Errorf("got a shutdown of %s, want no more than the grace period", took)
				}

				w.sleep(tt.resumed)
				next := w.node(nil).run(delay)
				w.sleep(delay)
				next.stop()

				a := w.audit()
				a.assertCorrect(t)
				if got := len(a.repeats); (got > 0) != tt.repeats || got > 50 {
					t.Errorf("got %d repeats, want some: %t", got, tt.repeats)
				}
			})
		})
	}
}

// Messages that were deleted are counted and logged, and the others are re-sent.
func TestDeletedRecords_AreCountedAndSkipped(t *testing.T) {
	const delay = 5 * time.Minute
	const group = "kafkasync-delayer-300000"
	tests := []struct {
		name   string
		away   bool // no delayer runs while it happens
		happen func(w *simulation)
		lost   uint64
		line   string // a part of the expected log line
		odd    bool   // there are delay messages whose messages were deleted
	}{
		{
			"records are deleted while no delayer runs", true,
			func(w *simulation) { w.DeleteRecordsBefore("products", 0, 20) }, 20, "records were deleted", false,
		},
		{
			"buffered records are deleted", false,
			func(w *simulation) { w.DeleteRecordsBefore("products", 0, 20) }, 0, "", true,
		},
		{"a topic is created again while no delayer runs", true, func(w *simulation) {
			w.DeleteTopic("products")
			w.CreateTopic("products", 1, false)
		}, 0, "was deleted and created again", false},
		{"a topic is created again", false, func(w *simulation) {
			w.DeleteTopic("products")
			w.CreateTopic("products", 1, false)
		}, 50, "was deleted and created again", false},
		{
			"the log is truncated while no delayer runs", true,
			func(w *simulation) { w.TruncateLog("products", 0, 10) }, 0, "", false,
		},
		{"offsets expire", true, func(w *simulation) {
			w.sleep(3 * time.Hour)
			w.Group(group).ExpireOffsets()
		}, 0, "the consumer group for delay messages has lost its offsets", false},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.topic("products", 1, delay)
				w.send("products", 1, 50, delay)
				r := w.node(nil).run(delay)
				w.sleep(10 * time.Second)

				if tt.away {
					r.stop()
				}
				tt.happen(w)
				w.sleep(time.Second)
				if tt.away {
					r = w.node(nil).run(delay)
				}

				w.sleep(5 * time.Second)
				w.send("products", 101, 120, delay)
				w.sleep(delay + 20*time.Second)
				r.stop()

				a := w.audit()
				a.odd = slices.DeleteFunc(a.odd, func(string) bool { return tt.odd })
				a.assertCorrect(t)
				if c := r.counts("products"); c.Lost != tt.lost {
					t.Errorf("got %d lost, want %d", c.Lost, tt.lost)
				}
				got := w.logs.find("level=WARN")
				if tt.line != "" && (len(got) != 1 || !strings.Contains(got[0], tt.line)) || tt.line == "" &&
					len(got) > 0 {
					t.Errorf("got the lines %q, want one with %q", got, tt.line)
				}
			})
		})
	}
}

// A partition's log is truncated below the committed offset. It grows again, but not up to that
// offset, before a delayer reads it.
func TestLogTruncation_ResumesByTimestamp(t *testing.T) {
	const delay = 5 * time.Second
	for _, createTime := range []bool{false, true} {
		simulate(t, func(t *testing.T, w *simulation) {
			w.CreateTopic("products", 1, createTime)
			w.use("products", delay)
			r := w.node(nil).run(delay)

			for row := range 100 {
				w.send("products", row, row, delay)
				w.sleep(100 * time.Millisecond)
			}
			w.sleep(2 * delay)
			if createTime { // a wrong clock must not make later records look old
				w.Append("products", 0, grouptest.Record{Written: time.Now().AddDate(100, 0, 0)})
			}
			w.sleep(time.Second) // 200 records or one more, all committed
			r.stop()

			w.TruncateLog("products", 0, 150)
			w.send("products", 100, 119, delay)
			next := w.node(nil).run(delay)
			w.sleep(time.Second)
			w.send("products", 120, 219, delay)
			w.sleep(delay + time.Second)
			next.stop()

			for _, p := range w.audit().promises {
				if n := len(p.delayMessages); p.Seq > 100 && n != 1 || p.Seq <= 50 && n > 2 {
					t.Errorf("CreateTime %t: got %d delay messages of seq %d, want 1", createTime, n, p.Seq)
				}
			}
			if got := w.logs.find("committed offset for delay messages is beyond the end of the topic"); len(got) != 1 {
				t.Errorf("got the lines %q, want one", got)
			}
		})
	}
}

// The member keeps the messages that it holds. By the time they are due, the log has grown past the
// lost offset.
func TestKafkaLogTruncation_RunningConsumerResumesByTimestamp(t *testing.T) {
	const delay = 10 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		r := w.node(nil).run(delay)
		w.sleep(time.Second)

		w.send("products", 1, 10, delay)
		w.sleep(time.Second)

		w.TruncateLog("products", 0, 5)
		w.sleep(time.Second)
		w.send("products", 11, 30, delay)
		w.sleep(3 * delay)
		r.stop()

		for _, p := range w.audit().promises {
			if n := len(p.delayMessages); p.Seq > 10 && n == 0 {
				t.Errorf("got no delay message of seq %d, want one", p.Seq)
			}
		}
		if got := w.logs.find("committed offset for delay messages is beyond the end of the topic"); len(got) != 1 {
			t.Errorf("got the lines %q, want one", got)
		}
	})
}

// The partition moves to another member after the first has sent some of its held messages, so the
// committed offset is above the truncation point.
func TestLogTruncation_NewOwnerResumesByTimestamp(t *testing.T) {
	const delay = 30 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("orders", 1, delay)
		for row := 1; row <= 10; row++ {
			w.sleep(time.Second)
			w.send("orders", row, row, delay)
		}

		r := w.node(nil).run(delay)
		w.sleep(time.Second)
		w.TruncateLog("orders", 0, 5)
		w.sleep(time.Second)
		w.send("orders", 11, 30, delay)
		w.sleep(delay - 3500*time.Millisecond)
		r.stop()

		at := w.Group("kafkasync-delayer-30000").Committed("orders", 0)
		records := len(w.PartitionRecords("orders", 0))
		if at != 8 || records < 25 {
			t.Fatalf("got offset %d committed of %d records, want 8 of more than 25", at, records)
		}

		next := w.node(nil).run(delay)
		w.sleep(2 * delay)
		next.stop()

		for _, p := range w.audit().promises {
			if n := len(p.delayMessages); p.Seq > 10 && n == 0 {
				t.Errorf("got no delay message of seq %d, want one", p.Seq)
			}
		}
	})
}

// Records are deleted, including some that a member has prefetched: the member still resends those.
func TestRun_ResendsBufferedMessagesEvenIfKafkaHasDeletedThem(t *testing.T) {
	const delay = 10 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		n := w.node(nil)
		r := n.run(delay)
		w.sleep(time.Second)

		w.AtOnce = 1000
		w.send("products", 1, 1000, delay)
		w.sleep(3 * time.Second)
		w.send("products", 1001, 20_000, delay) // the member holds the next thousand, which are due later
		w.sleep(time.Second)

		held := n.seats[0].ReadOffset("products", 0)
		w.DeleteRecordsBefore("products", 0, 19_990)
		w.sleep(2 * delay)
		r.stop()

		kept := map[string]bool{}
		for _, record := range w.PartitionRecords("products", 0) {
			if m, _ := parse(&record); m != nil && m.Delayed != 0 {
				kept[string(m.Key)] = true
			}
		}
		lost := int(r.counts("products").Lost)
		if held != 2000 || len(kept) != int(held)+10 || lost != 19_990-int(held) {
			t.Errorf("got %d delay messages and %d lost, want those of the %d held and of the last 10",
				len(kept), lost, held)
		}
	})
}

func TestRun_ResubscribesWhenConfiguredTopicsChange(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 2, delay)
		n := w.node(nil)
		r := n.run(delay)
		w.send("products", 1, 10, delay)
		w.sleep(time.Second)

		w.CreateTopic("orders", 2, false)
		w.send("orders", 1, 10, delay) // before the pair is known: these get no delay messages
		w.use("orders", delay)
		w.send("orders", 11, 20, delay)
		w.sleep(2 * delay)

		w.release("products", delay)
		w.send("products", 11, 20, delay) // the pair is released: these get no delay messages
		w.send("orders", 21, 30, delay)
		w.sleep(2 * delay)
		counts, _ := r.Status().Snapshot()
		r.stop()

		if a := w.audit(); a.delayMessages != 30 || len(a.late)+len(a.early)+len(a.odd)+len(a.repeats) > 0 ||
			len(a.broken) != 20 {
			t.Errorf("got %d delay messages, %d missing, want 30 and 20", a.delayMessages, len(a.broken))
		}
		if len(counts) != 1 || counts[0].Topic != "orders" || counts[0].Resent != 20 {
			t.Errorf("got %+v, want only orders, with 20 re-sent", counts)
		}
	})
}

func TestDelayer_DoesNotResendRecordsWrittenWhileDelayWasDisabled(t *testing.T) {
	const delay = 5 * time.Second
	for name, topics := range map[string][]string{
		"its delayer runs for another topic": {"products", "orders"},
		"its delayer has ended":              {"products"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				for _, topic := range topics {
					w.topic(topic, 1, delay)
				}
				n := w.node(nil)
				r := n.run(delay)
				w.send("products", 1, 10, delay)
				w.sleep(2 * delay)

				w.release("products", delay)
				if len(topics) == 1 {
					r.stop()
				}
				w.sleep(delay)
				w.send("products", 11, 20, 0)
				// The first 10 messages, their delay messages, and 5 of those that have none.
				w.DeleteRecordsBefore("products", 0, 25)

				w.use("products", delay)
				if len(topics) == 1 {
					r = n.run(delay)
				}
				w.send("products", 21, 30, delay)
				w.sleep(2 * delay)
				c := r.counts("products")
				r.stop()

				w.audit().assertFlawless(t)
				if c.Resent != 10 || c.Lost != 0 {
					t.Errorf("got %d re-sent and %d lost, want 10 and none", c.Resent, c.Lost)
				}
			})
		})
	}
}

// The prefetch size per partition depends on the partition count, so the member rejoins when there
// are many more partitions.
func TestRun_RejoinsWhenPartitionCountGrows(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 2, delay)
		n := w.node(nil)
		r := n.run(delay)
		w.sleep(time.Second)

		for i := range 20 {
			w.topic(fmt.Sprintf("more-%d", i), 2, delay)
			w.send(fmt.Sprintf("more-%d", i), 1, 5, delay)
			w.sleep(100 * time.Millisecond)
		}
		w.sleep(3 * delay)
		r.stop()

		w.audit().assertFlawless(t)
		if want := []int{2, 10, 42}; !slices.Equal(n.sized, want) {
			t.Errorf("got memberships for %v partitions, want %v", n.sized, want)
		}
	})
}

func TestRun_ReadsAddedPartitionFromStart(t *testing.T) {
	const delay = 30 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		r := w.node(nil).run(delay)
		w.sleep(time.Second)

		w.AddPartition("products")
		w.send("products", 1, 50, delay) // before the group has noticed
		w.sleep(delay + time.Second)
		r.stop()

		w.audit().assertFlawless(t)
	})
}

// A broker returns a fetch error for one partition. librdkafka reports an authorization error only
// once.
func TestFetchError_DoesNotBlockOtherPartitions(t *testing.T) {
	const delay = 5 * time.Second
	for name, code := range map[string]ck.ErrorCode{
		"an unknown error": ck.ErrUnknown,
		"another topic id": ck.ErrInconsistentTopicID,
		"a missing ACL":    ck.ErrTopicAuthorizationFailed,
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.topic("products", 2, delay)
				w.topic("orders", 1, delay)
				n := w.node(nil)
				r := n.run(delay)
				w.sleep(time.Second)

				n.seats[0].WithLock(func() {
					n.seats[0].Feeds[rdkafka.KeyOf("orders", 0)].Refusal = ck.NewError(code, "", false)
				})
				w.send("orders", 1, 10, delay)
				w.send("products", 1, 50, delay)
				w.sleep(time.Minute)

				if c := r.counts("products"); c.Resent != 50 {
					t.Errorf("got %d re-sent of the other topic, want 50", c.Resent)
				}
				_, problem := r.Status().Snapshot()
				if problem == nil || !strings.Contains(problem.Error(), "reading partition 0 of topic orders") {
					t.Errorf("got the problem %q, want the partition named", problem)
				}

				n.seats[0].WithLock(func() { n.seats[0].Feeds[rdkafka.KeyOf("orders", 0)].Refusal = nil })
				w.sleep(3 * pollInterval)
				if _, problem := r.Status().Snapshot(); problem != nil {
					t.Errorf("got the problem %q, want none any more", problem)
				}

				r.stop()
				w.audit().assertCorrect(t)
				if got := w.logs.find("level=WARN"); len(got) != 1 || len(n.seats) != 1 {
					t.Errorf("got the lines %q and %d memberships, want one of each", got, len(n.seats))
				}
			})
		})
	}
}

// Delay messages that become due during a Kafka outage are late, and the run continues.
func TestRun_ResendsEveryMessageOnceAfterKafkaOutage(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 2, delay)
		r := w.node(nil).run(delay)
		w.send("products", 1, 50, delay)
		w.sleep(time.Second)

		w.stall()
		w.sleep(time.Minute)
		w.resume()
		w.sleep(delay)
		r.stop()

		a := w.audit()
		a.assertCorrect(t)
		if len(a.repeats) > 0 {
			t.Errorf("got %d repeats, want none", len(a.repeats))
		}
	})
}

func TestNew_ErrorNamesTheMissingConfigField(t *testing.T) {
	simulate(t, func(t *testing.T, w *simulation) {
		valid := Config{
			Name: "kafkasync", Delay: time.Second, Brokers: []string{"localhost:9092"}, Pairs: w.known,
			OpenSink: w.node(nil).make(time.Second).cfg.OpenSink,
			Clock:    NewClock(time.Now),
			Logger:   w.node(nil).make(time.Second).log,
		}

		for name, spoil := range map[string]func(*Config){
			"Name":     func(c *Config) { c.Name = "" },
			"Delay":    func(c *Config) { c.Delay = 0 },
			"Brokers":  func(c *Config) { c.Brokers = nil },
			"Pairs":    func(c *Config) { c.Pairs = nil },
			"OpenSink": func(c *Config) { c.OpenSink = nil },
			"Clock":    func(c *Config) { c.Clock = nil },
			"Logger":   func(c *Config) { c.Logger = nil },
		} {
			cfg := valid
			spoil(&cfg)
			if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), name) {
				t.Errorf("without %s: got the error %v, want it named", name, err)
			}
		}

		if _, err := New(valid); err != nil {
			t.Errorf("got the error %v, want none", err)
		}
	})
}

// While the group refuses commits, no message is sent, and commits are tried no more often than
// every pollEvery.
func TestOffsetCommit_RetriesAreRateLimitedWhileBrokerRejectsThem(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		n := w.node(nil)
		var commits atomic.Int64 // synchronous commits come from another goroutine
		n.point = func(name string) error {
			if name == "Committing, before" {
				commits.Add(1)
				return errRefused
			}
			return nil
		}

		r := n.run(delay)
		w.send("products", 1, 10, delay)
		w.sleep(2 * delay)
		r.stop()

		if a, n := w.audit(), commits.Load(); a.delayMessages != 0 || n == 0 || n > int64(2*delay/pollEvery)+1 {
			t.Errorf("got %d delay messages and %d commits in %s, want none, and some", a.delayMessages, n, 2*delay)
		}
	})
}

// A busy broker acknowledges commits late, and the confirmation counts from when the commit was
// sent. Delay messages must still be sent.
func TestCommit_SlowResponsesDoNotBlockPublishing(t *testing.T) {
	const delay = 20 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 2, delay)
		r := w.node(nil).run(delay)
		w.sleep(time.Second)

		w.Trip = 8 * time.Second
		w.send("products", 1, 100, delay)
		w.sleep(delay + time.Minute)
		w.Trip = time.Millisecond
		r.stop()

		w.audit().assertCorrect(t)
	})
}

func TestRun_LogsNoWarningIfConfiguredTopicDoesNotExist(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.mu.Lock()
		w.pairs = append(w.pairs, kafkasync.Pair{Topic: "gone", Delay: delay, ID: "id-0", Ends: []int64{0}})
		w.mu.Unlock()
		w.topic("products", 1, delay)

		r := w.node(nil).run(delay)
		w.send("products", 1, 10, delay)
		w.sleep(2 * delay)
		if c := r.counts("gone"); c.Waiting != 0 {
			t.Errorf("got %d waiting in a missing topic, want 0", c.Waiting)
		}

		r.stop()
		w.audit().assertFlawless(t)
		if got := w.logs.find("level=WARN"); len(got) > 0 {
			t.Errorf("got the lines %q, want none", got)
		}
	})
}
