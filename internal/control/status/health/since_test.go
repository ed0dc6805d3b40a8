package health_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

func TestIsUnchecked_UntilLeaderHasCountedDeadLetters(t *testing.T) {
	open := api.Condition{Part: api.PartConsumer, Names: []string{"indexer"}}
	open.Kind = condition.DeadLetters
	open.Subject = "dead"

	for name, tt := range map[string]struct {
		letters api.DeadLetters
		want    bool
	}{
		"a long first read": {api.DeadLetters{Topic: "dead", Reading: true}, true},
		"read to the end":   {api.DeadLetters{Topic: "dead"}, false},
		"another topic":     {api.DeadLetters{Topic: "other", Reading: true}, false},
	} {
		s := &api.Status{ConsumersKnown: true, Consumers: []api.Consumer{{Group: "indexer", DeadLetters: []api.DeadLetters{tt.letters}}}}

		if got := health.IsUnchecked(s, open.ProblemIDs()[0]); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}
