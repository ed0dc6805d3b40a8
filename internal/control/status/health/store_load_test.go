package health_test

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestStoreLoad_SaysWhereDocumentsComeFrom(t *testing.T) {
	cost := &api.StoreCost{Recent: record.Cost{Changes: 3, Lookups: 1, Replica: 3}, RecentSeconds: 40}
	const used = "used 10.0% of a connection to the database (changes 75%, lookups 25%; primary 25%, replica 75%) " +
		"and 0.0% of a connection to the target, on average over the last 40 s"

	for use, want := range map[record.ReplicaUse]string{
		{WaitSeconds: 0.031}:     "loads documents from the read replica; the last batch waited 31 ms for it",
		{Fallback: "it is down"}: "loads documents from the primary instead of the read replica: it is down",
	} {
		lines := health.ProgressLinesOfStore(&api.Store{Cost: cost, Replica: &use})

		got := slicesx.Map(lines, func(l health.ProgressLine) string { return l.Text })
		if !slices.Equal(got, []string{want, used}) {
			t.Errorf("got %q, want %q and %q", got, want, used)
		}
	}
}
