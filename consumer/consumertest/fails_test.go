package consumertest_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
)

// failingCaseEnv is set when the test binary is to run an assertion that fails.
const failingCaseEnv = "CONSUMERTEST_FAILS"

// Every assertion of the package can fail: each of these does, in a process of its own.
func TestAssertionHelpers_FailTestOnUnmetExpectation(t *testing.T) {
	succeeds := consumer.HandlerFunc(accept)
	ignoresContext := consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error {
		<-time.After(time.Hour)
		return nil
	})

	// The client keeps the connection, and a goroutine waits for the next response on it.
	usesNetwork := consumer.HandlerFunc(func(ctx context.Context, _ []kafkasync.Message) error {
		server := httptest.NewServer(http.NotFoundHandler())
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL, nil)
		if err != nil {
			return err
		}
		response, err := server.Client().Do(request)
		if err != nil {
			return err
		}
		return response.Body.Close()
	})

	failing := map[string]struct {
		h      consumer.Handler
		script func(k *consumertest.Kafka)
		want   string
	}{
		"committed": {succeeds, func(k *consumertest.Kafka) {
			k.Publish(changeInPartition1(1))
			k.Pass(time.Second)
			k.WantCommitted("products", 1, 0)
		}, "the committed offset is 1, but the test expects 0"},
		"not failing": {succeeds, func(k *consumertest.Kafka) {
			k.Publish(changeInPartition1(1))
			k.WantFailing("products", 1, errIndexDown)
		}, "the current batch's error is <nil>, but the test expects the index is down"},
		"no error":     {succeeds, func(k *consumertest.Kafka) { _ = k.WantError() }, "but the test expects an error"},
		"ended before": {consumer.Sync[int64, string]{}, func(*consumertest.Kafka) {}, "did not shut down cleanly"},
		"did not end": {
			ignoresContext, func(k *consumertest.Kafka) { k.Publish(changeInPartition1(1)) },
			consumer.ErrDrain.Error(),
		},
		"network": {usesNetwork, func(k *consumertest.Kafka) { k.Publish(changeInPartition1(1)) }, "waits for the network"},
		"no such partition": {succeeds, func(k *consumertest.Kafka) {
			k.Publish(kafkasync.Message{Topic: "orders"})
		}, "there is no partition 0 of topic orders"},
	}

	if name := os.Getenv(failingCaseEnv); name != "" {
		consumertest.Run(t, config(), failing[name].h, failing[name].script)
		return
	}

	for name, tt := range failing {
		t.Run(name, func(t *testing.T) {
			executable, err := os.Executable()
			if err != nil {
				t.Fatal(err)
			}

			cmd := exec.CommandContext(t.Context(), executable,
				"-test.run=^TestAssertionHelpers_FailTestOnUnmetExpectation$")
			cmd.Env = append(os.Environ(), failingCaseEnv+"="+name)
			out, err := cmd.CombinedOutput()

			var exit *exec.ExitError
			if !errors.As(err, &exit) || !strings.Contains(string(out), tt.want) {
				t.Errorf("got %v, want a failure that says %q; output:\n%s", err, tt.want, out)
			}
		})
	}
}
