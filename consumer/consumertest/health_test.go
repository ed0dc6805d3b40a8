package consumertest

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// assertHealth checks the health check's response: "ok", or part of a reason.
func (k *Kafka) assertHealth(want string) {
	k.t.Helper()

	response := httptest.NewRecorder()
	k.consumer.HealthHandler().ServeHTTP(response, nil)
	got := response.Body.String()
	if !strings.Contains(got, want) || (response.Code == http.StatusOK) != (want == "ok") {
		k.t.Errorf("got %d %q, want %q", response.Code, got, want)
	}
}

// sleepingHandler takes as long as a message's key says, or fails if it is no duration.
type sleepingHandler struct{ handled atomic.Int64 }

func (h *sleepingHandler) Handle(ctx context.Context, batch []kafkasync.Message) error {
	for i := range batch {
		d, err := time.ParseDuration(string(batch[i].Key))
		if err != nil {
			return err
		}
		if !wait.For(ctx, d) {
			return context.Cause(ctx)
		}
		h.handled.Add(1)
	}
	return nil
}

// slowMessage returns a message for sleepingHandler, in partition 1.
func slowMessage(topic, duration string) kafkasync.Message {
	m := Change(topic, "t", duration)
	m.Partition = 1
	return m
}

func TestHealth_IsGoodOnlyWhileMessagesCanFlow(t *testing.T) {
	Run(t, consumer.Config{Topics: []string{"a", "b"}}, new(sleepingHandler), func(k *Kafka) {
		k.assertHealth("ok")

		k.broker.DeleteTopic("b")
		k.Pass(time.Minute)
		k.Publish(slowMessage("a", "0s")) // a commit must not clear the error
		k.Pass(time.Second)
		k.assertHealth("there is no topic b")

		k.broker.CreateTopic("b", Partitions, false)
		k.Pass(time.Minute)
		k.assertHealth("ok")

		k.Publish(slowMessage("a", "2m"), slowMessage("b", "1ms"))
		k.Pass(90 * time.Second)
		k.assertHealth("stuck")

		k.Publish(slowMessage("b", "no duration"))
		k.Pass(50 * time.Second)
		k.assertHealth("ok")

		k.Pass(20 * time.Second)
		k.assertHealth("keeps failing")
		if s := k.Status(); s.Handled != 3 || s.CallTime != 2*time.Minute+time.Millisecond || s.Partitions[3].Lag != 1 {
			t.Errorf("got %+v, want three messages in two minutes, and one that waits", s)
		}

		k.Stop()
		k.assertHealth("not a member")
	})
}

func TestStatus_KeepsErrorOfRun(t *testing.T) {
	Run(t, consumer.Config{Topics: []string{"a"}}, new(sleepingHandler), func(k *Kafka) {
		refused := errors.New("refused")
		k.FailCommits(refused)
		k.Publish(slowMessage("a", "0s"))
		k.Pass(time.Minute)

		if err := k.WantError(); !errors.Is(err, refused) || !errors.Is(k.Status().Err, refused) {
			t.Errorf("got %v from Run and %v in the status, want the commit's error in both", err, k.Status().Err)
		}
	})
}

func TestUnownedPartition_MakesGroupRebalance(t *testing.T) {
	Run(t, consumer.Config{Topics: []string{"a"}}, new(sleepingHandler), func(k *Kafka) {
		k.Revoke("a", 1)
		k.Pass(time.Second)
		k.Publish(slowMessage("a", "0s"))
		k.Pass(3 * time.Minute) // its owner makes no progress
		k.assertHealth("ok")

		k.broker.group().Orphan(rdkafka.KeyOf("a", 1))
		k.Pass(40 * time.Second) // its owner may still be draining it
		k.WantCommitted("a", 1, 0)

		k.Pass(30 * time.Second)
		k.WantCommitted("a", 1, 1)
		k.assertHealth("ok")
	})
}
