package status

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

func TestWatchKafkaCluster_ReportsOnlyAnotherCluster(t *testing.T) {
	// One letter for the cluster of each connection, repeated. - is a failed connection.
	for clusters, want := range map[string]time.Duration{
		"a": time.Hour, "-a": time.Hour, "ab": 30 * time.Second, "a-b": time.Minute, "--ab": 31500 * time.Millisecond,
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			n := -1
			began := time.Now()
			clusterID := func(context.Context) (string, error) {
				n++
				if clusters[n%len(clusters)] == '-' {
					return "", errors.New("unreachable")
				}
				return string(clusters[n%len(clusters)]), nil
			}
			r := &Collector{Config: Config{Logger: slog.New(slog.DiscardHandler), KafkaClusterID: clusterID}}

			r.watchKafkaCluster(ctx)
			if got := r.kafkaMoved.Load(); time.Since(began) != want || (got != nil) != (want < time.Hour) {
				t.Errorf("%s: got %v after %s, want a report after %s (an hour: none)",
					clusters, got, time.Since(began), want)
			}
		})
	}
}
