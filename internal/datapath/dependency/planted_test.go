package dependency_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/patch"
)

func TestPlantedBug_TestsFailIfMemorySurvivesRestart(t *testing.T) {
	patch.AssertTestsFail(t, "testdata/keep_memory.patch", []string{"."}, "TestMemory_SuppliesOldRow")
}

func TestPlantedBug_TestsFailIfDeferredRowIsForgotten(t *testing.T) {
	patch.AssertTestsFail(t, "testdata/forget_deferred.patch", []string{"."}, "TestDeferredRow_IsNeverLost")
}
