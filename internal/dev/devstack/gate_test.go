package devstack

import (
	"strings"
	"testing"
)

func TestGate_RefusesServerWithoutPermit(t *testing.T) {
	t.Setenv(GateVariable, "1")

	_, err := newServerInstance(t.Context(), "Kafka", "", "KILL")
	if err == nil || !strings.Contains(err.Error(), "the gate refuses a private Kafka") {
		t.Errorf("without a permit: got %v, want a refusal", err)
	}

	if err := checkPermit(WithPermit(t.Context()), "Kafka"); err != nil {
		t.Errorf("with a permit: got %v, want no error", err)
	}
}
