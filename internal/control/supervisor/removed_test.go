package supervisor

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

// fakeState implements storedState.
type fakeState struct {
	position source.Position
	declared bool
}

func (s fakeState) Position() source.Position { return s.position }

func (s fakeState) ServerSetupStarted() bool { return s.declared }

func TestSupervisor_DoesNotRecreateDroppedPipeline(t *testing.T) {
	var s Supervisor
	s.MarkPipelineDropped()
	err := s.dropped.requireNotDropped("shop", fakeState{})
	if err == nil || !strings.Contains(err.Error(), "pipeline shop was dropped") {
		t.Errorf("got %v, want the node not to run it", err)
	}
	if err := s.dropped.requireNotDropped("shop", fakeState{declared: true}); err != nil {
		t.Errorf("got %v, want the node to run it as well", err)
	}
}
