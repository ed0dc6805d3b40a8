package api

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// DelaySum aggregates the status of all topics whose messages are re-sent after the same delay.
type DelaySum struct {
	DelayMS     int64
	Topics      []Delay
	Waiting     int64 // upper bound; -1 if unknown for any topic
	NextDue     *time.Time
	LateSeconds float64 // the maximum over the topics
	Lost        int64   // unacknowledged losses only
	Errors      []DelayError
}

// DelayError is an error in re-sending messages after a delay, with the affected topics. One
// delayer serves all topics with the same delay, so most errors affect all of them.
type DelayError struct {
	LastError
	Topics []string
}

// SummarizeDelayMessagesByDelay groups the topics by delay, shortest delay first.
func SummarizeDelayMessagesByDelay(all []Delay) (sums []DelaySum) {
	all = slices.Clone(all)
	slices.SortStableFunc(all, func(a, b Delay) int { return cmp.Compare(a.DelayMS, b.DelayMS) })

	for _, d := range all {
		d.Lost -= d.Acknowledged // show only unacknowledged losses
		d.Acknowledged = 0

		if n := len(sums); n == 0 || sums[n-1].DelayMS != d.DelayMS {
			sums = append(sums, DelaySum{DelayMS: d.DelayMS})
		}
		sum := &sums[len(sums)-1]
		sum.Topics = append(sum.Topics, d)
		sum.add(&d)
	}
	return sums
}

func (sum *DelaySum) add(d *Delay) {
	sum.Lost += d.Lost
	sum.LateSeconds = max(sum.LateSeconds, d.LateSeconds)
	if d.Waiting < 0 || sum.Waiting < 0 {
		sum.Waiting = -1 // a partial sum is not an upper bound
	} else {
		sum.Waiting += d.Waiting
	}
	if d.NextDue != nil && (sum.NextDue == nil || d.NextDue.Before(*sum.NextDue)) {
		sum.NextDue = d.NextDue
	}

	if d.Error == "" {
		return
	}
	at := slices.IndexFunc(sum.Errors, func(e DelayError) bool { return e.Error == d.Error })
	if at < 0 {
		at = len(sum.Errors)
		sum.Errors = append(sum.Errors, DelayError{LastError: d.LastError})
	}
	sum.Errors[at].Topics = append(sum.Errors[at].Topics, d.Topic)
}

// TopicsWithLosses returns the topics that have lost messages.
func (sum *DelaySum) TopicsWithLosses() (topics []string) {
	for i := range sum.Topics {
		if sum.Topics[i].Lost > 0 {
			topics = append(topics, sum.Topics[i].Topic)
		}
	}
	return topics
}

// maxListedTopics limits how many topics are listed for one delay. There may be thousands of
// topics, one per table, and by default all have the same delay.
const maxListedTopics = 20

// Worst returns the topics to list for this delay. If there are more than
// maxListedTopics, it picks the worst, and appends one entry that sums up the rest. Topics are
// ranked by lost messages, then by how overdue they are, then by pending messages. The picked
// topics keep their original order, so that rows do not move when a display refreshes.
func (sum *DelaySum) Worst() []Delay {
	more := len(sum.Topics) - maxListedTopics
	if more <= 0 {
		return sum.Topics
	}

	worst := slices.Clone(sum.Topics)
	slices.SortStableFunc(worst, func(a, b Delay) int {
		return cmp.Or(cmp.Compare(b.Lost, a.Lost), cmp.Compare(b.LateSeconds, a.LateSeconds), cmp.Compare(b.Waiting, a.Waiting))
	})
	kept := make(map[string]bool, maxListedTopics)
	for _, d := range worst[:maxListedTopics] {
		kept[d.Topic] = true
	}

	shown := make([]Delay, 0, maxListedTopics+1)
	var rest DelaySum
	for _, d := range sum.Topics {
		if kept[d.Topic] {
			shown = append(shown, d)
		} else {
			rest.add(&d)
		}
	}
	return append(shown, Delay{
		Topic:       fmt.Sprintf("and %d more", more),
		DelayMS:     sum.DelayMS,
		Waiting:     rest.Waiting,
		NextDue:     rest.NextDue,
		LateSeconds: rest.LateSeconds,
		Lost:        rest.Lost,
	})
}
