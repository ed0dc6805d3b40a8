package wait_test

import (
	"context"
	"errors"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

func TestRetryOnTimeout_GivesUpAfterRefusalOrTwoTimeouts(t *testing.T) {
	errClosed := errors.New("the connection is closed") // a driver's symptom of a timeout

	for _, tt := range []struct {
		name      string
		takes     time.Duration // each call
		result    error
		patience  time.Duration // of the caller
		wantErr   error
		wantCalls int
		wantTook  time.Duration
	}{
		{"an answer", 0, nil, time.Hour, nil, 1, 0},
		{"a refusal", 0, syscall.ECONNREFUSED, time.Hour, syscall.ECONNREFUSED, 1, 0},
		{"a slow server", 5 * time.Second, nil, time.Hour, nil, 2, 8 * time.Second},
		{"a silent server", time.Minute, nil, time.Hour, errClosed, 2, 9 * time.Second},
		{
			"the driver's own timeout", time.Second, os.ErrDeadlineExceeded, time.Hour, os.ErrDeadlineExceeded,
			2, 2 * time.Second,
		},
		{"the caller's timeout", time.Minute, nil, time.Second, errClosed, 1, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), tt.patience)
			defer cancel()

			calls := 0
			began := time.Now()
			got, err := wait.RetryOnTimeout(ctx, 3*time.Second, func(ctx context.Context) (int, error) {
				calls++
				if !wait.For(ctx, tt.takes) {
					return calls, errClosed
				}
				return calls, tt.result
			})

			if took := time.Since(began); !errors.Is(err, tt.wantErr) || got != tt.wantCalls || took != tt.wantTook {
				t.Errorf("%s: got %v from call %d after %v, want %v from call %d after %v",
					tt.name, err, got, took, tt.wantErr, tt.wantCalls, tt.wantTook)
			}
		})
	}
}
