package health_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// storeWithTargetError returns a store whose target has wrapped its client's error.
func storeWithTargetError(err error) *api.Store {
	const doing = "writing to Redis at cache:6379"
	fault := &kafkasync.Fault{What: doing, Operation: doing, Cause: err.Error(), Err: err, Fix: "start Redis"}

	s := &api.Store{Name: "cache"}
	s.SetConditions(condition.Of("", fmt.Errorf("testing the target: %w", fault)))
	return s
}

func TestHeadline_SaysWhatFailedIfTheCauseIsALibrarysError(t *testing.T) {
	network := func(err error) error { return &net.OpError{Op: "dial", Net: "tcp", Err: err} }

	for _, tt := range []struct {
		err  error
		want string
	}{
		{network(os.NewSyscallError("connect", syscall.ECONNREFUSED)), " (connection refused)"},
		{network(os.ErrDeadlineExceeded), " (i/o timeout)"},
		{network(&net.DNSError{Name: "cache", Err: "no such host"}), " (no such host)"},
		{io.EOF, " (EOF)"},
		{errors.New("ERROR: permission denied for table t (SQLSTATE 42501)"), ""}, // a server can quote a row
	} {
		got := health.SingleStoreProblems(storeWithTargetError(tt.err))[0]

		want := "Store cache is waiting: writing to Redis at cache:6379 failed" + tt.want
		if got.What != want || got.Detail != "testing the target: "+tt.err.Error() {
			t.Errorf("got %q and %q, want %q, and the whole error as the detail", got.What, got.Detail, want)
		}
	}
}

func TestHeadline_NeverEndsAtAnAddress(t *testing.T) {
	const text = "dial tcp 127.0.0.1:17590: connect: connection refused"

	failing := api.Store{Name: "cache", LastError: api.LastErrorOf(errors.New(text))}
	got := health.SingleStoreProblems(diagnosistest.Store(failing))[0]
	if want := "Store cache is waiting: " + text; got.What != want {
		t.Errorf("got %q, want %q", got.What, want)
	}
}
