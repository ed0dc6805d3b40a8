package node

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/admin/admintest"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

func TestAcknowledgeCommand_ClearsLostDelayMessagesWarningOnFollowers(t *testing.T) {
	f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
	f.nodes["b"].operator.Delays = &admintest.FakeDelayers{Unacknowledged: 1}
	f.gone["c"] = true

	for _, want := range []string{
		"The loss of 1 delay message is acknowledged. Losses on node c will still be reported",
		"There are no lost delay messages",
	} {
		result, err := f.nodes["b"].operator.ExecuteCommand(t.Context(), api.Acknowledge{})
		if err != nil || !strings.HasPrefix(result.Text, want) {
			t.Errorf("got %q (%v), want %q", result.Text, err, want)
		}
	}

	want := `level=INFO msg="admin command executed" node=a order="kafkasync acknowledge"`
	if !strings.Contains(f.log.String(), want) {
		t.Errorf("got the log %s, want %s", &f.log, want)
	}
}
