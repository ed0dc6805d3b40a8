package status

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/raftstate"
)

func TestStatus_CombinesNodeReportsOnDelayedMessages(t *testing.T) {
	due := time.Unix(1_700_000_000, 0).UTC()
	got := mergeDelayReports("b", []nodeDelays{
		{
			"a",
			[]api.Delay{
				{Topic: "x", DelayMS: 5, Waiting: 1, Lost: 2},
				{Topic: "y", DelayMS: 5, Waiting: 3, NextDue: &due, LateSeconds: 1, LastError: lastError("no", "", "")},
			},
		},
		{
			"b",
			[]api.Delay{
				{Topic: "x", DelayMS: 5, Waiting: 7, Lost: 40, Acknowledged: 1},
				{Topic: "y", DelayMS: 5, Waiting: -1},
				{Topic: "x", DelayMS: 9},
			},
		},
	})

	want := []api.Delay{
		{Topic: "x", DelayMS: 5, Waiting: 7, Lost: 42, Acknowledged: 1},
		{
			Topic:       "y",
			DelayMS:     5,
			Waiting:     3,
			NextDue:     &due,
			LateSeconds: 1,
			LastError:   lastError("no", "", "").Of("node a"),
		},
		{Topic: "x", DelayMS: 9},
	}

	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestUnresponsiveNode_RemedyDiffersForTimeoutAndRefusedConnection(t *testing.T) {
	m := raftstate.Member{ID: "c", Address: "c:7400"}
	for err, want := range map[error]string{
		context.DeadlineExceeded: "timed out after 1s; to fix: check whether the node's machine is down, " +
			"the process hangs, or the network drops traffic to c:7400",
		syscall.ECONNREFUSED: "nothing is listening at c:7400; to fix: start the node: kafkasync run --node c",
		errors.New("no route"): "no route; to fix: start the node: kafkasync run --node c; " +
			"if the node is running, check why it is unreachable at c:7400",
	} {
		if got := unresponsiveFault(m, fmt.Errorf("asking: %w", err)).Error(); !strings.Contains(got, want) {
			t.Errorf("%v: got %q, want %q", err, got, want)
		}
	}
}
