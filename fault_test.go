package kafkasync_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/kafkasync/kafkasync"
)

func TestFault_ErrorIncludesRiskAndFix(t *testing.T) {
	tests := []struct {
		fault kafkasync.Fault
		want  string
	}{
		{kafkasync.Fault{What: "the slot is gone"}, "the slot is gone"},
		{kafkasync.Fault{What: "the slot is gone", Err: io.EOF}, "the slot is gone: EOF"},
		{
			kafkasync.Fault{What: "the slot is gone", Risk: "all since 10:00"},
			"the slot is gone; at risk: all since 10:00",
		},
		{
			kafkasync.Fault{
				What: "the slot is gone",
				Risk: "all since 10:00",
				Fix:  "kafkasync recover shop --new-slot",
				Err:  io.EOF,
			},
			"the slot is gone: EOF; at risk: all since 10:00; to fix: kafkasync recover shop --new-slot",
		},
	}

	for _, tt := range tests {
		if got := tt.fault.Error(); got != tt.want {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}
}

func TestClassOf_UsesFirstFaultInErrorChain(t *testing.T) {
	stop := &kafkasync.Fault{Class: kafkasync.Stop, What: "gone"}
	wait := &kafkasync.Fault{Class: kafkasync.Wait, What: "in use", Err: stop}
	tests := []struct {
		name string
		err  error
		want kafkasync.Class
		text string
	}{
		{"what is not known better is tried again", io.EOF, kafkasync.Retry, "retry"},
		{"no error", nil, kafkasync.Retry, "retry"},
		{"a fault", stop, kafkasync.Stop, "stop"},
		{"wrapped", fmt.Errorf("opening slot: %w", stop), kafkasync.Stop, "stop"},
		{"joined", errors.Join(io.EOF, stop), kafkasync.Stop, "stop"},
		{"a fault around another", wait, kafkasync.Wait, "wait"},
	}
	for _, tt := range tests {
		if got := kafkasync.ClassOf(tt.err); got != tt.want || got.String() != tt.text {
			t.Errorf("%s: got %v, want %s", tt.name, got, tt.text)
		}
	}
}

func TestFault_UnwrapsToCause(t *testing.T) {
	err := fmt.Errorf("reading: %w", &kafkasync.Fault{What: "the server hung up", Err: io.ErrUnexpectedEOF})
	if !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v, want it to be %v", err, io.ErrUnexpectedEOF)
	}
}

func TestFaultOf_SplitsWrappedErrorIntoMessagePrefixAndFault(t *testing.T) {
	gone := &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  "the slot is gone",
		Risk:  "changes",
		Fix:   "make one; to fix: nothing",
		Err:   io.EOF,
	}
	tests := []struct {
		name  string
		err   error
		doing string
		want  kafkasync.Fault
	}{
		{"a fault", gone, "", *gone},
		{"wrapped", fmt.Errorf("opening: %w", gone), "opening: ", *gone},
		{"no fault", io.EOF, "", kafkasync.Fault{What: "EOF"}},
		{
			"several",
			errors.Join(gone, io.EOF),
			"",
			kafkasync.Fault{Class: kafkasync.Stop, What: gone.Error() + "\nEOF"},
		},
	}
	for _, tt := range tests {
		if doing, got := kafkasync.FaultOf(tt.err); doing != tt.doing || got != tt.want {
			t.Errorf("%s: got %q and %+v, want %q and %+v", tt.name, doing, got, tt.doing, tt.want)
		}
	}

	got := kafkasync.FindingOf("K02", fmt.Errorf("opening: %w", gone))
	want := kafkasync.Finding{
		ID: "K02", Severity: kafkasync.SeverityError,
		What: "opening: the slot is gone: EOF", Why: "changes", Fix: gone.Fix,
	}
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestFlatten_KeepsRowDataApartThroughJSON(t *testing.T) {
	servers := errors.New("ERROR: ann: no such value")
	classified := func(what string) error {
		return &kafkasync.Fault{What: what, Operation: "reading", Cause: "no right", Err: servers}
	}

	for name, tt := range map[string]struct {
		err  error
		want [3]string // the operation, the cause and the row data
	}{
		"a fault": {&kafkasync.Fault{What: "no right"}, [3]string{}},
		"a fault with an error": {
			fmt.Errorf("opening: %w", &kafkasync.Fault{What: "no right: t", Err: servers}),
			[3]string{"opening", "no right: t", servers.Error()},
		},
		"a fault with parts": {classified("reading: no right"), [3]string{"reading", "no right", servers.Error()}},
		"a reworded fault":   {classified("reading: no grant"), [3]string{"", "reading: no grant", servers.Error()}},
		"a wrapped error":    {fmt.Errorf("opening: %w", servers), [3]string{"opening", servers.Error(), ""}},
	} {
		flat := kafkasync.Flatten(tt.err)
		if got := [3]string{flat.Operation, flat.Cause, flat.RowData}; got != tt.want || flat.What != tt.err.Error() {
			t.Errorf("%s: got %q of %q, want %q", name, got, flat.What, tt.want)
		}
		if again := kafkasync.Flatten(&flat); again != flat {
			t.Errorf("%s: got %#v the second time, want %#v", name, again, flat)
		}

		var decoded kafkasync.Fault
		if text, err := json.Marshal(flat); err != nil || json.Unmarshal(text, &decoded) != nil || decoded != flat {
			t.Errorf("%s: got %#v and %v from %s, want %#v", name, decoded, err, text, flat)
		}
	}
}

func TestFault_DecodesUnknownWordsAsRowData(t *testing.T) {
	var got kafkasync.Fault
	if err := json.Unmarshal([]byte(`{"what":"for ann: no right","cause":"no right"}`), &got); err != nil || got.RowData != got.What {
		t.Errorf("got %#v and %v, want the whole text as row data", got, err)
	}
}
