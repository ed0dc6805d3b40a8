package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// soakSample holds the values of soakSeries at one time.
type soakSample [4]float64

// soakSeries returns what must level off, and by how much it may vary regardless of its level.
func soakSeries() (names [4]string, slack soakSample) {
	return [4]string{"lag, s", "peak memory, MB", "goroutines of the node", "retained WAL, MB"}, soakSample{10, 30, 20, 64}
}

// sampleResources samples every five seconds, and prints the peaks of each minute.
func (r *busyRun) sampleResources(ctx context.Context, conn *pgx.Conn, f *busyFigures) error {
	const retained = "SELECT max(pg_current_wal_lsn() - restart_lsn) / 1e6 FROM pg_replication_slots WHERE database = current_database()"
	if !r.soak {
		return nil
	}
	return pollEvery(ctx, 5*time.Second, func() (bool, error) {
		metrics, err := r.node.node.readMetrics(ctx)
		used, usageErr := readResourceUsage(r.node.helperPID)
		s := soakSample{metrics[`kafkasync_store_behind_seconds{store="search"}`], megabytes(used.peak), metrics["go_goroutines"]}
		if err := errors.Join(err, usageErr, conn.QueryRow(ctx, retained).Scan(&s[3])); err != nil {
			return false, err
		}
		if f.samples = append(f.samples, s); len(f.samples)%12 == 0 {
			names, _ := soakSeries()
			r.bench.progressf("minute %d: peaks of %q: %.0f", len(f.samples)/12, names, peaks(f.samples[len(f.samples)-12:]))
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
	names, slack := soakSeries()
	middle, last := peaks(samples[third:2*third]), peaks(samples[2*third:])
	for i, name := range names {
		if last[i] > 1.2*middle[i]+slack[i] {
			err = errors.Join(err, fmt.Errorf("%s: rose from %.0f in the second third of the run to %.0f in the last", name, middle[i], last[i]))
		}
	}
	return err
}

// readMetrics returns a node's metrics, by name and labels.
func (p *program) readMetrics(ctx context.Context) (map[string]float64, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.address+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, fmt.Errorf("reading the metrics: %w", err)
	}
	text, err := io.ReadAll(response.Body)
	metrics := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) == 2 {
			metrics[fields[0]], _ = strconv.ParseFloat(fields[1], 64)
		}
	}
	return metrics, errors.Join(err, response.Body.Close())
}
