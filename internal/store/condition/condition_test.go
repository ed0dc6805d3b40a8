package condition_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

const rowData = "ann: 'x' (@example)"

func TestOf_KeepsKindOfEachWrappedError(t *testing.T) {
	held := &condition.Error{
		Kind:    condition.HeldSweep,
		Subject: "t/1",
		Effect:  condition.NeedsApproval,
		Tenants: []string{"t/1"},
		Err:     io.EOF,
	}

	got := condition.Of("7", condition.Join(nil, errors.New("out of memory"), fmt.Errorf("sweeping: %w", held)))
	if len(got) != 2 || got[0].Kind != condition.Fails || got[0].Effect != condition.Blocks {
		t.Fatalf("got %+v, want two conditions, of which the first blocks", got)
	}
	c := got[1]
	if c.ID() != "held-sweep-t%2F1" || c.Effect != held.Effect || c.Generation != "7" ||
		!slices.Equal(c.Tenants, held.Tenants) {
		t.Errorf("got %+v, want the fields of %+v", c, held)
	}
}

func TestSet_HasEachCauseOnce(t *testing.T) {
	refused := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}

	var all condition.Set
	for _, err := range []error{
		fmt.Errorf("counting the documents: %w", refused),
		fmt.Errorf("writing the documents: %w", refused),
		errors.New("out of memory"),
		&condition.Error{Kind: condition.Fails, Subject: "a", Err: refused},
		&condition.Error{Kind: condition.Fails, Subject: "b", Err: refused},
	} {
		all = all.With(condition.Of("", err)...)
	}

	if len(all) != 4 {
		t.Errorf("got %+v, want the outage once, and the three others", all)
	}
}

func TestDescribe_KeepsRowDataApart(t *testing.T) {
	servers := errors.New("ERROR: value " + rowData + " is out of range")

	for _, tt := range []struct {
		err  error
		want string // without row data
	}{
		{servers, "an error whose text can quote row data"},
		{fmt.Errorf("writing to Redis: %w", servers), "writing to Redis failed"},
		{&kafkasync.Fault{What: "the query fails", Err: servers, Fix: "correct it"}, "the query fails"},
		{
			fmt.Errorf("loading: %w", &kafkasync.Fault{What: "the query fails", Err: servers, Fix: "correct it"}),
			"the query fails",
		},
		{&condition.DocumentError{ID: rowData, Err: io.EOF}, "writing a document failed (EOF)"},
	} {
		whole := condition.Describe(tt.err)
		if !strings.Contains(whole.Fault().What, rowData) {
			t.Errorf("%v: got %+v, want all of the error for an operator", tt.err, whole)
		}

		public := whole.WithoutRowData()
		text, err := json.Marshal(public)
		if err != nil || strings.Contains(string(text), "example") || public.Headline() != tt.want || !public.Redacted {
			t.Errorf("%v: got %s and %v, want %q and no row data", tt.err, text, err, tt.want)
		}
	}
}

func TestText_ConvertsBackToItsFault(t *testing.T) {
	for _, err := range []error{
		errors.New("out of memory"),
		fmt.Errorf("writing to Redis: %w", io.EOF),
		&kafkasync.Fault{What: "the index is gone", Risk: "no results", Fix: "wait"},
		fmt.Errorf("loading: %w", &kafkasync.Fault{What: "the query fails", Err: io.EOF, Fix: "correct it"}),
	} {
		text := condition.Describe(err)
		got, want := text.Fault(), kafkasync.Flatten(err)
		if got.Error() != want.Error() || got.Operation != want.Operation || got.Cause != want.Cause {
			t.Errorf("got %#v, want %#v", got, want)
		}
	}
}
