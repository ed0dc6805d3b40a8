package health_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// targetError returns a client's error as a target wraps it, and as the leader passes it on.
func targetError(text string) api.LastError {
	const doing = "writing to Redis at cache:6379"
	fault := &kafkasync.Fault{What: doing, Operation: doing, Cause: text, Err: errors.New(text), Fix: "start Redis"}

	return api.LastErrorOf(record.FaultFor(fmt.Errorf("testing the target: %w", fault)))
}

func TestHeadline_SaysWhatFailedIfTheCauseIsALibrarysError(t *testing.T) {
	for text, want := range map[string]string{
		"dial tcp 127.0.0.1:17590: connect: connection refused":                     " (connection refused)",
		"dial tcp [::1]:6379: i/o timeout":                                          " (i/o timeout)",
		"dial tcp: lookup cache on 127.0.0.11:53: no such host":                     " (no such host)",
		"read tcp 10.0.0.1:5555->10.0.0.2:6379: read: connection reset by peer":     " (connection reset by peer)",
		"tls: failed to verify certificate: x509: certificate is not valid anymore": " (failed to verify certificate)",
		"NOAUTH Authentication required.":                                           " (NOAUTH Authentication required)",
		"ERROR: permission denied for table t (SQLSTATE 42501)":                     " (permission denied for table t)",
		"EOF":                           " (EOF)",
		`cannot parse the reply "a: b"`: "",
	} {
		got := health.ProblemFromStoreError(&api.Store{Name: "cache", LastError: targetError(text)})

		want = "Store cache is waiting: writing to Redis at cache:6379 failed" + want
		if got.What != want || got.Detail != "testing the target: "+text {
			t.Errorf("got %q and %q, want %q, and the whole error as the detail", got.What, got.Detail, want)
		}
	}
}

func TestHeadline_NeverEndsAtAnAddress(t *testing.T) {
	const text = "dial tcp 127.0.0.1:17590: connect: connection refused"

	got := health.ProblemFromStoreError(&api.Store{Name: "cache", LastError: api.LastErrorOf(errors.New(text))})
	if want := "Store cache is waiting: " + text; got.What != want {
		t.Errorf("got %q, want %q", got.What, want)
	}
}
