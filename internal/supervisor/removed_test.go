package supervisor

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

// recalled is what the cluster remembers of a pipeline.
type recalled struct {
	position source.Position
	declared bool
}

func (s recalled) Position() source.Position { return s.position }

func (s recalled) Declared() bool { return s.declared }

func TestADroppedPipelineRunsOnlyAfterAnotherNodeHasStartedItFromScratch(t *testing.T) {
	var s Supervisor
	s.MarkDropped()
	if err := s.dropped.refusal("shop", recalled{}); err == nil || !strings.Contains(err.Error(), "pipeline shop was dropped") {
		t.Errorf("got %v, want the node not to run it", err)
	}
	if err := s.dropped.refusal("shop", recalled{declared: true}); err != nil {
		t.Errorf("got %v, want the node to run it as well", err)
	}
}
