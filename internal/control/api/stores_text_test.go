package api_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func TestReasonNotCaptured_KeepsStoredWording(t *testing.T) {
	if want := "the table is not captured"; api.ReasonNotCaptured != want {
		t.Errorf("got %q, want %q", api.ReasonNotCaptured, want)
	}
}
