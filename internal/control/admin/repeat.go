package admin

import (
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/raftstate"
)

// isSafeToRepeat reports whether a command may be executed again although it may have taken effect.
// The others would act twice, such as a backfill, or be refused because of their own effect.
func isSafeToRepeat(cmd api.Command) bool {
	switch cmd := cmd.(type) {
	case api.Pause, api.Resume, api.Acknowledge, api.PauseStore, api.WaitForStore, api.ExplainDocument, api.ExplainRow:
		return true
	case api.ManageStore: // a second reindex or verification replaces the first
		return cmd.DryRun || cmd.Do == "rebuild" || cmd.Do == "verify" || cmd.Do == "retry"
	case api.ChangeBackfillState:
		return cmd.Do != "cancel"
	case api.Adopt:
		return cmd.DryRun
	case api.SetPosition:
		return cmd.DryRun
	case api.ForgetTable:
		return cmd.DryRun
	case api.Drop:
		return cmd.DryRun
	case api.CloseGap:
		return cmd.DryRun
	}
	return false
}

// interruptedError returns the error of a command whose leader was lost after the command began.
func interruptedError(cmd api.Command, cause error) error {
	if isSafeToRepeat(cmd) {
		return cluster.RefusalIfNoLeader(raftstate.ErrNoLeader)
	}
	return unknownOutcomeError(cause)
}

func unknownOutcomeError(cause error) error {
	return fmt.Errorf("the leader did not confirm the command, but may have executed it (check 'kafkasync status'): %w", cause)
}

// isFromStoreProcess reports whether cmd is a store process's periodic request.
func isFromStoreProcess(cmd api.Command) bool {
	switch cmd.(type) {
	case api.StoreHeartbeat, api.AllStoresLongPoll:
		return true
	}
	return false
}

// electionWaitOf returns how long a command waits for a leader. 'store wait' has its own timeout.
func electionWaitOf(cmd api.Command) time.Duration {
	request, ok := cmd.(api.WaitForStore)
	if !ok {
		return cluster.ElectionWait
	}

	timeout, _ := request.Timeout() // 0 if it is invalid, which the leader reports
	return timeout
}

// withTimeSpent deducts the time of earlier attempts from the timeout of 'store wait'.
func withTimeSpent(cmd api.Command, spent time.Duration) api.Command {
	request, ok := cmd.(api.WaitForStore)
	if !ok || spent < cluster.LeaderPollInterval {
		return cmd
	}

	if timeout, err := request.Timeout(); err == nil {
		request.TimeoutSeconds = max(timeout-spent, time.Millisecond).Seconds()
	}
	return request
}
