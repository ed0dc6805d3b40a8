package health_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
)

func TestBacklogAdvice_OnlyIfBacklogFarExceedsRows(t *testing.T) {
	topic := func(lag, rows int64) api.ConsumerTopic { return api.ConsumerTopic{Lag: lag, RebuildRows: &rows} }
	const advice = "Consumer indexer has 1,200,000 messages to read for about 200,000 rows."

	for name, tt := range map[string]struct {
		topics []api.ConsumerTopic
		want   string
	}{
		"six messages a row":     {[]api.ConsumerTopic{topic(1_200_000, 200_000)}, advice},
		"beside a large table":   {[]api.ConsumerTopic{topic(1_200_000, 200_000), topic(10, 9_000_000)}, advice},
		"three messages a row":   {[]api.ConsumerTopic{topic(600_000, 200_000)}, ""},
		"a small backlog":        {[]api.ConsumerTopic{topic(9000, 10)}, ""},
		"it needs every message": {[]api.ConsumerTopic{{Lag: 1_200_000}}, ""},
	} {
		got, command := health.BacklogAdvice(&api.Consumer{Group: "indexer", Topics: tt.topics})
		if got != tt.want || (command == "") != (got == "") {
			t.Errorf("%s: got %q and %q, want %q", name, got, command, tt.want)
		}
	}
}
