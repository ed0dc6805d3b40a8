package e2e_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/consumer"
)

// chaosStats holds the statistics of a chaos run.
type chaosStats struct {
	rounds            int
	incidents         []*incident
	reported          int // number of incidents that silences has processed
	transactions      int
	changes           int
	repeats           int
	bulkUpdates, rows int           // number of bulk transactions, and rows in each
	loaded            time.Duration // how long the load ran, including server outages
	problems          int
}

// incident is a fault that was injected.
type incident struct {
	kind, who string
	at        time.Time
	alone     bool // no other fault was active
	inside    bool // a bulk transaction was being published
	// the longest time afterwards without a new transaction in Kafka; 0 if unknown
	silence time.Duration
}

func (s *chaosStats) count(transactions, changes, repeats int) {
	s.transactions += transactions
	s.changes += changes
	s.repeats += repeats
}

// silences records how long each fault of the round interrupted publishing.
func (s *chaosStats) silences(fresh []time.Time, b *bulkChecker) {
	for i := s.reported; i < len(s.incidents); i++ {
		e := s.incidents[i]
		e.inside = b.activeAt(e.at) != nil
		until := e.at.Add(20 * time.Second)
		if i+1 < len(s.incidents) && s.incidents[i+1].at.Before(until) {
			until = s.incidents[i+1].at
		}
		e.silence = longestSilence(fresh, e.at, until)
	}
	s.reported = len(s.incidents)
}

// longestSilence returns the longest interval between from and until that contains none of the
// moments. Time after until counts for the next fault.
func longestSilence(moments []time.Time, from, until time.Time) time.Duration {
	longest := time.Duration(0)
	last := from
	i, _ := slices.BinarySearchFunc(moments, from, time.Time.Compare)
	for ; i < len(moments) && last.Before(until); i++ {
		next := moments[i]
		if next.After(until) {
			next = until
		}
		longest = max(longest, next.Sub(last))
		last = next
	}
	return longest
}

func (s *chaosStats) logRound(t testing.TB, problems []string) {
	t.Helper()
	s.problems += len(problems)
	t.Logf("round %d is verified: %d transactions (%.0f/s) and %d changes until now, %d repeats, %d problems",
		s.rounds, s.transactions, s.rate(), s.changes, s.repeats, len(problems))
}

// rate returns the committed transactions per second of load.
func (s *chaosStats) rate() float64 { return float64(s.transactions) / s.loaded.Seconds() }

// report returns the human-readable summary of a run.
func (s *chaosStats) report(w *delayChecker, backfills int) string {
	var text strings.Builder
	fmt.Fprintf(&text, "chaos: %d rounds, %d lost or wrong\n", s.rounds, s.problems)
	fmt.Fprintf(&text, "  %d transactions (%.0f/s) with %d changes; %d of them updated %d rows each; "+
		"%d repeats (%.1f%%); %d backfills\n",
		s.transactions, s.rate(), s.changes, s.bulkUpdates, s.rows, s.repeats,
		100*float64(s.repeats)/float64(max(1, s.changes)), backfills)

	late := w.lateness()
	fmt.Fprintf(&text, "  %d delay messages, none early; one of a later message stood in for %d; "+
		"late by %s (median), %s (99%%), %s (99.9%%)\n", w.count, w.superseded, late[0], late[1], late[2])

	fmt.Fprintf(&text, "  %-46s %5s %7s   %s\n", "fault", "times", "in bulk",
		"longest time without a new transaction in Kafka, where it came alone")
	for _, f := range faults() {
		times, inside, all := s.summaryOf(f.kind)
		if times == 0 {
			fmt.Fprintf(&text, "  %-46s %5d\n", f.kind, 0)
			continue
		}

		line := ""
		if len(all) > 0 {
			line = fmt.Sprintf("%s to %s, median %s (%d)",
				all[0].Round(time.Millisecond), all[len(all)-1].Round(time.Millisecond),
				all[len(all)/2].Round(time.Millisecond), len(all))
		}
		fmt.Fprintf(&text, "  %-46s %5d %7d   %s\n", f.kind, times, inside, line)
	}
	return text.String()
}

// summaryOf returns how often a kind of fault was injected, and the sorted silences that followed.
func (s *chaosStats) summaryOf(kind string) (times, inside int, silences []time.Duration) {
	for _, e := range s.incidents {
		if e.kind != kind {
			continue
		}
		times++
		if e.inside {
			inside++
		} else if e.alone && e.silence > 0 {
			silences = append(silences, e.silence)
		}
	}
	slices.Sort(silences)
	return times, inside, silences
}

// A run of at least minValidMinutes fails unless it injected each kind of fault minFaultsPerKind
// times.
const (
	minValidMinutes  = 30
	minFaultsPerKind = 5
)

// rare returns the kinds of fault that were injected fewer than minFaultsPerKind times.
func (s *chaosStats) rare() (kinds []string) {
	for _, f := range faults() {
		if times, _, _ := s.summaryOf(f.kind); times < minFaultsPerKind {
			kinds = append(kinds, fmt.Sprintf("%d of %q, want %d", times, f.kind, minFaultsPerKind))
		}
	}
	return kinds
}

// checkValid fails a long run that had too few faults or too little load to prove anything.
func (s *chaosStats) checkValid(t testing.TB, minutes int) {
	t.Helper()
	const rate = 300

	lacks := s.rare()
	inside := map[string]int{}
	for _, f := range faults() {
		if _, in, _ := s.summaryOf(f.kind); in > 0 {
			inside[f.kind] = in
		}
	}
	if len(inside) == 0 {
		lacks = append(lacks, "no fault inside a large transaction")
	}
	if s.rate() < rate {
		lacks = append(lacks, fmt.Sprintf("%.0f transactions a second, want %d", s.rate(), rate))
	}

	switch {
	case len(lacks) == 0:
		t.Logf("the run counts; faults inside a large transaction: %v of kinds %q",
			len(inside), slices.Sorted(maps.Keys(inside)))
	case minutes < minValidMinutes:
		t.Logf("the run is too short to count: %s", strings.Join(lacks, "; "))
	default:
		t.Errorf("the run is invalid: %s", strings.Join(lacks, "; "))
	}
}

// describeDelayers describes each delay with missing messages: every node's status, the consumer
// group's lag per partition, and the partition assignment.
func (c *chaos) describeDelayers(owed map[time.Duration]map[string]bool) string {
	var all strings.Builder
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()

	for _, delay := range slices.Sorted(maps.Keys(owed)) {
		topics := slices.Sorted(maps.Keys(owed[delay]))
		group := fmt.Sprintf("%s-delayer-%d", c.sandboxes["a"].name, delay.Milliseconds())
		_, _ = fmt.Fprintf(&all, "messages with the delay %s are owed on %v\n", delay, topics)

		for _, id := range nodeIDs {
			status, err := c.sandboxes[id].status(ctx)
			if err != nil {
				_, _ = fmt.Fprintf(&all, "  node %s: %v\n", id, err)
			}
			for _, d := range status.Delays {
				if d.DelayMS == delay.Milliseconds() {
					_, _ = fmt.Fprintf(&all, "  node %s: %s: %d waiting, the next due at %v, %.0f s late, error %q\n",
						id, d.Topic, d.Waiting, d.NextDue, d.LateSeconds, d.Error)
				}
			}
		}

		lags, err := consumer.Lag(ctx, consumer.Config{Brokers: []string{c.brokers}, Topics: topics, Name: group})
		_, _ = fmt.Fprintf(&all, "  group %s: %+v (%v)\n", group, lags, err)
		held, err := describeGroup(ctx, c.brokers, group)
		_, _ = fmt.Fprintf(&all, "  members: %s (%v)\n", held, err)
	}
	return all.String()
}

// describeGroup returns the state of a consumer group and the partitions of each member.
func describeGroup(ctx context.Context, brokers, group string) (string, error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers))
	if err != nil {
		return "", err
	}
	defer client.Close()

	request := kmsg.NewPtrDescribeGroupsRequest()
	request.Groups = []string{group}
	answer, err := request.RequestWith(ctx, client)
	if err != nil || len(answer.Groups) != 1 {
		return "", err
	}

	output := answer.Groups[0].State
	for i := range answer.Groups[0].Members {
		m := &answer.Groups[0].Members[i]
		var has kmsg.ConsumerMemberAssignment
		if err := has.ReadFrom(m.MemberAssignment); err != nil {
			return output, err
		}
		output += fmt.Sprintf("; %s has", m.MemberID)
		for _, t := range has.Topics {
			output += fmt.Sprintf(" %s%v", t.Topic, t.Partitions)
		}
	}
	return output, nil
}
