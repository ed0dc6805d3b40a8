package busy

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/report"
)

// soakSample holds the values of soakSeries at one time.
type soakSample [4]float64

// soakSeries returns what must level off, and by how much it may vary regardless of its level.
func soakSeries() (names [4]string, slack soakSample) {
	return [4]string{"lag, s", "peak memory, MB", "goroutines of the node", "retained WAL, MB"}, soakSample{10, 30, 20, 64}
}

// sampleResources samples every five seconds, and prints the peaks of each minute.
func (t *trial) sampleResources(ctx context.Context, conn *pgx.Conn) error {
	const (
		retained  = "SELECT max(pg_current_wal_lsn() - restart_lsn) / 1e6 FROM pg_replication_slots WHERE database = current_database()"
		perMinute = 12
	)
	if !t.soak {
		return nil
	}

	return poll.Every(ctx, time.Minute/perMinute, func() (bool, error) {
		metrics, metricsErr := t.Node.Metrics(ctx)
		used, usageErr := machine.ReadResources(t.Node.PID())
		s := soakSample{metrics[`kafkasync_store_behind_seconds{store="search"}`], report.Megabytes(used.Peak), metrics["go_goroutines"]}
		if err := errors.Join(metricsErr, usageErr, conn.QueryRow(ctx, retained).Scan(&s[3])); err != nil {
			return false, err
		}
		t.figures.samples = append(t.figures.samples, s)

		if n := len(t.figures.samples); n%perMinute == 0 {
			names, _ := soakSeries()
			t.Progressf("minute %d: peaks of %q: %.0f", n/perMinute, names, peaks(t.figures.samples[n-perMinute:]))
		}
		return false, nil
	})
}

func peaks(samples []soakSample) (peak soakSample) {
	for _, s := range samples {
		for i := range s {
			peak[i] = max(peak[i], s[i])
		}
	}
	return peak
}

// checkLevelsOff compares the peaks of the last third of a run with those of the second third.
// Steady growth from zero would make them 1.5 times as high.
func checkLevelsOff(samples []soakSample) (err error) {
	third := len(samples) / 3
	middle, last := peaks(samples[third:2*third]), peaks(samples[2*third:])

	names, slack := soakSeries()
	for i, name := range names {
		if last[i] > 1.2*middle[i]+slack[i] {
			err = errors.Join(err, fmt.Errorf("%s: rose from %.0f in the second third of the run to %.0f in the last",
				name, middle[i], last[i]))
		}
	}
	return err
}
