package sim

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/storetest"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func TestSimulatedTarget_PassesConformanceSuite(t *testing.T) {
	storetest.Run(t, func(*testing.T) target.Target { return NewTarget(Index).connect(func() error { return nil }) })
}
