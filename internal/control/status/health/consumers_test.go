package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
)

func TestEvaluate_NamesTopicAndFixOfConsumersLoss(t *testing.T) {
	for _, c := range []struct {
		cause     api.LossCause
		returned  bool
		what, fix string
	}{
		{api.OffsetsGone, false, "indexer is not reading products", "start the consumer, and then resend"},
		{
			api.MessagesDeleted, false, "deleted unread messages of products",
			"kafkasync consumer reset indexer --to earliest --yes",
		},
		{
			api.MessagesDeleted, true, "deleted unread messages of products",
			"resend its rows: kafkasync consumer rebuild indexer",
		},
		{api.PartitionTruncated, false, "lost the newest messages of products", "start the consumer, and then resend"},
	} {
		s := &api.Status{
			Consumers: []api.Consumer{{Group: "indexer", Running: true}},
			ExpiredConsumers: []api.ExpiredConsumer{{
				Group: "indexer", Returned: c.returned, Cause: c.cause, Topics: []string{"products"},
			}},
		}

		got := health.Evaluate(diagnosistest.Status(*s), time.Now()).Problems
		if !hasProblem(got, c.what, c.fix) {
			t.Errorf("%s: got %+v, want %q with the fix %q", c.cause, got, c.what, c.fix)
		}
	}
}

func hasProblem(problems []health.Problem, what, fix string) bool {
	for _, p := range problems {
		if strings.Contains(p.What, what) && strings.Contains(p.Fix, fix) {
			return true
		}
	}
	return false
}

func TestEvaluate_ReportsIncompleteListingOnceItLasts(t *testing.T) {
	since := time.Now()
	s := &api.Status{ConsumersKnown: true, UncheckedConsumers: &api.UncheckedConsumers{Since: since, Groups: 9000}}

	if got := health.ConsumerListingNote(s); !strings.Contains(got, "9,000 consumer groups") {
		t.Errorf("got the note %q, want the number of groups", got)
	}

	for after, want := range map[time.Duration]bool{time.Minute: false, time.Hour: true} {
		problems := health.Evaluate(diagnosistest.StatusAt(*s, since.Add(after)), since.Add(after)).Problems
		if got := hasProblem(problems, "have not all been checked", "brokers"); got != want {
			t.Errorf("after %s: got the problems %+v, want one: %t", after, problems, want)
		}
	}
}

func TestEvaluate_ReportsGroupThatACLHides(t *testing.T) {
	s := &api.Status{UncheckedConsumers: &api.UncheckedConsumers{Denied: []string{"indexer"}}}

	got := health.Evaluate(diagnosistest.Status(*s), time.Now()).Problems
	if !hasProblem(got, "describe the consumer group indexer", "consumer forget indexer") {
		t.Errorf("got %+v, want the group with a fix", got)
	}
}
