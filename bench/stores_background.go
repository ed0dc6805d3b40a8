package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// partBackground names the benchmark that times one background reconciliation: a comparison of all
// documents with the database. This benchmark is slow, because a reconciliation may be throttled to
// work only 1% of the time. So it runs only if it is selected with the -only flag.
const partBackground = "background"

// The row labels of the report on the background comparison of all documents with the database.
const (
	reconcileTime  = "a background pass, s"
	reconcileWork  = "its work by its own account, s"
	reconcileShare = "that work, % of the time"
	serverShare    = "statement time in Postgres and search time in OpenSearch, % of the time"
)

// throttledReconcileScenarios returns a scenario for each value of the -shares flag. A value is the
// percentage of time that background reconciliation may take.
func (b *bench) throttledReconcileScenarios() (scenarios []scenario) {
	for share := range strings.SplitSeq(b.o.shares, ",") {
		setup := storeSetup{delay: longDelay, backgroundShare: share}
		scenarios = append(scenarios, scenario{"`background_share: " + share + "`", b.newIndexerMeasurement(b.kafkasyncStarter(setup), (*shop).measureBackgroundReconcile)})
	}
	return scenarios
}

// measureBackgroundReconcile waits for the store's first background comparison of all documents
// with the database, and records its duration and cost.
func (s *shop) measureBackgroundReconcile(ctx context.Context, p *indexer, f metricValues) error {
	before, err := s.serverBusyTime(ctx)
	if err != nil {
		return err
	}
	var pass *api.Reconciliation
	err = pollEvery(ctx, time.Second, func() (bool, error) {
		var stores []api.Store
		if _, err := p.node.callHTTPAPI(ctx, http.MethodGet, "/api/stores", nil, &stores); err != nil || len(stores) == 0 {
			return false, errors.Join(err, p.alive())
		}
		pass = stores[0].Reconciliation
		return pass != nil && pass.AgeSeconds >= 0, p.alive()
	})
	if err != nil {
		return fmt.Errorf("waiting for a background pass: %w", err)
	}
	if pass.Checked != int64(s.products) || pass.Written+pass.Deleted > 0 {
		return fmt.Errorf("got the pass %+v, want %d equal documents", pass, s.products)
	}
	after, err := s.serverBusyTime(ctx)
	f[reconcileTime], f[reconcileWork], f[reconcileShare] = pass.DurationSeconds, pass.WorkSeconds, 100*pass.WorkSeconds/pass.DurationSeconds
	f[serverShare] = 100 * (after - before).Seconds() / pass.DurationSeconds
	return err
}

// serverBusyTime returns the time that Postgres has spent on statements in the test database, plus
// the time that OpenSearch has spent on searches. Both come from the servers' own statistics.
func (s *shop) serverBusyTime(ctx context.Context) (time.Duration, error) {
	const active = "SELECT active_time FROM pg_stat_database WHERE datname = current_database()"
	var millis float64
	if err := s.conn.QueryRow(ctx, active).Scan(&millis); err != nil {
		return 0, fmt.Errorf("reading the statistics of Postgres: %w", err)
	}
	resp, err := s.sendRequest(ctx, http.MethodGet, "/_stats/search", nil)
	if err != nil {
		return 0, err
	}
	var stats struct {
		All struct {
			Total struct {
				Search struct {
					Query float64 `json:"query_time_in_millis"`
					Fetch float64 `json:"fetch_time_in_millis"`
				}
			}
		} `json:"_all"`
	}
	err = json.Unmarshal(resp, &stats)
	search := stats.All.Total.Search
	return time.Duration((millis + search.Query + search.Fetch) * float64(time.Millisecond)), err
}
