package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

// A change to this JSON needs a higher format.Number.
func TestForwardedCommand_FormatIsStable(t *testing.T) {
	for _, tt := range []struct {
		command api.Command
		text    string
	}{
		{
			api.Recover{Pipeline: "shop", NewSlot: true},
			`{"kind":"recover","pipeline":"shop","order":{"new_slot":true,"adopt_slot":false,"skip_to":"","accept_gap":false}}`,
		},
		{
			api.SetPosition{Pipeline: "shop", Position: "7:1:0/1"},
			`{"kind":"position","pipeline":"shop","order":{"position":"7:1:0/1","dry_run":false}}`,
		},
		{
			api.ForgetTable{Pipeline: "shop", Table: "t"},
			`{"kind":"forget","pipeline":"","order":{"pipeline":"shop","table":"t","dry_run":false}}`,
		},
		{api.Drop{Pipeline: "shop", DryRun: true}, `{"kind":"drop","pipeline":"shop","order":{"dry_run":true}}`},
		{api.Pause{Pipeline: "shop"}, `{"kind":"pause","pipeline":"shop","order":{}}`},
		{api.Resume{Pipeline: "shop"}, `{"kind":"resume","pipeline":"shop","order":{}}`},
		{
			api.StartBackfill{Pipeline: "shop", Table: "t"},
			`{"kind":"backfill","pipeline":"","order":{"pipeline":"shop","table":"t","where":"","for":"","rate":0}}`,
		},
		{
			api.ChangeBackfillState{ID: 7, Do: "pause"},
			`{"kind":"backfill/steer","pipeline":"","order":{"id":7,"do":"pause"}}`,
		},
		{
			api.CloseGap{Pipeline: "shop", Table: "t"},
			`{"kind":"gap/close","pipeline":"","order":{"pipeline":"shop","table":"t","dry_run":false}}`,
		},
	} {
		f, err := encodeForwarded(tt.command)
		if err != nil {
			t.Fatal(err)
		}

		if text, err := json.Marshal(f); err != nil || string(text) != tt.text {
			t.Errorf("got %s, %v; want %s", text, err, tt.text)
		}
		if got, err := f.decodeCommand(); err != nil || !reflect.DeepEqual(got, tt.command) {
			t.Errorf("got %#v, %v; want %#v", got, err, tt.command)
		}
	}
}

func TestForwardedCommand_RefusesMembershipCommands(t *testing.T) {
	for _, cmd := range []api.Command{api.ChangeMembers{Add: "d"}, api.Transfer{To: "b"}} {
		if f, err := encodeForwarded(cmd); err == nil {
			t.Errorf("got %+v, want an error: raftstate asks the leader", f)
		}
	}
}

func TestForwardedCommand_ErrorsSurviveRoundTrip(t *testing.T) {
	fault := kafkasync.Fault{
		Class: kafkasync.Stop, What: "the slot is gone", Risk: "changes", Fix: "make one", Err: errors.New("42704"),
	}

	for _, want := range []error{
		errors.New("reset"), &fault, fmt.Errorf("seeking: %w", &fault),
		fmt.Errorf("seeking: %w", &api.Refusal{Code: 409, Fault: fault}),
	} {
		got := outcomeOf(api.Result{}, want).toError()
		var a, b *kafkasync.Fault
		if got.Error() != want.Error() || errors.As(got, &a) != errors.As(want, &b) ||
			a != nil && (a.Risk != b.Risk || a.Fix != b.Fix) {
			t.Errorf("got %#v, want %#v", got, want)
		}
	}

	if err := outcomeOf(api.Result{}, nil).toError(); err != nil {
		t.Errorf("got %v, want no error", err)
	}
}
