package web

import (
	"cmp"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func (h *handlers) addStoreRoutes(mux *http.ServeMux) {
	addCommandRoute(h, mux, "stores/{name}/report", func(o *api.StoreHeartbeat, r *http.Request) { o.Store = r.PathValue("name") })
	addCommandRoute(h, mux, "stores/listen", func(*api.AllStoresLongPoll, *http.Request) {})
	addCommandRoute(h, mux, "stores/{name}/wait", func(o *api.WaitForStore, r *http.Request) { o.Store = r.PathValue("name") })
	addCommandRoute(h, mux, "stores/{name}/explain", func(o *api.ExplainDocument, r *http.Request) { o.Store = r.PathValue("name") })

	for verb, resume := range map[string]bool{"pause": false, "resume": true} {
		set := func(o *api.PauseStore, r *http.Request) {
			o.Store = cmp.Or(r.PathValue("name"), o.Store)
			o.Resume = resume
		}
		addCommandRoute(h, mux, "stores/"+verb, set)
		addCommandRoute(h, mux, "stores/{name}/"+verb, set)
	}

	for _, do := range []string{"rebuild", "verify", "retry", "adopt", "drop"} {
		addCommandRoute(h, mux, "stores/{name}/"+do, func(o *api.ManageStore, r *http.Request) { o.Store, o.Do = r.PathValue("name"), do })
	}
}

func (h *handlers) serveStores(w http.ResponseWriter, r *http.Request) {
	h.writeJSON(w, http.StatusOK, api.ReplaceNilListsInStores(h.summaryFor(r).Stores))
}

// StoreMetrics is a prometheus.Collector for the stores that the function returns. Only the leader
// reports these metrics.
type StoreMetrics func() []api.Store

// Describe sends nothing, because each metric is described where it is collected.
func (StoreMetrics) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current value of every metric.
func (stores StoreMetrics) Collect(ch chan<- prometheus.Metric) {
	for _, s := range stores() {
		out := samples{ch: ch}.with("store", s.Name)
		collectStoreState(out, &s)
		collectStoreLoad(out, &s)
		collectStoreDamage(out, &s)
	}
}

func collectStoreState(out samples, s *api.Store) {
	rejected := len(s.Rejected)
	if s.MoreRejected {
		rejected = record.MaxListedRejections + 1
	}
	drift := cmp.Or(s.Drift, &api.Drift{})
	passes := cmp.Or(s.Reconciliation, &api.Reconciliation{AgeSeconds: -1})

	out.gauge("store_waiting", boolToFloat(s.Conditions.Stopper() != nil),
		"1 if the store is waiting for its target, the database, a store process or an operator, otherwise 0.")
	out.gauge("store_filling", boolToFloat(s.Loading != nil), "1 during the store's initial load or a reindex, otherwise 0.")
	out.gauge("store_processes", float64(s.Processes), "Number of 'kafkasync stores' processes that are running the store.")
	out.gauge("store_log_dropped_lines", float64(s.DroppedLogLines),
		"Log lines that the store's running processes have dropped since they started.")
	out.gaugeIfKnown("store_documents", float64(s.Documents), "Documents in the target; absent while unknown.")

	out.gaugeIfKnown("store_behind_seconds", s.LagSeconds, "Age of the oldest Kafka message that the store has not applied, "+
		"or the pipeline's lag if greater; absent while unknown.")
	out.gaugeIfKnown("store_stale_seconds", s.StaleSeconds,
		"Age of the oldest commit that the store's documents may lack, wherever it waits; absent while unknown.")
	out.gauge("store_stale_bound_seconds", s.StaleBoundSeconds,
		"The highest staleness at which the store is healthy. Work that is postponed on purpose raises it.")

	out.gauge("store_refused", float64(rejected), "Documents that the query cannot build or the target rejects. The count is capped at 101.")
	out.gaugeIfKnown("store_differences", float64(s.Verification.Outstanding().Remaining()),
		"Documents that the last verification found wrong and did not repair.")
	out.counter("store_drift_total", float64(drift.Documents),
		"Stale documents that background passes found and no change explains, since the last reindex.")
	out.gauge("store_drifting", boolToFloat(s.Conditions.OfKind(condition.Drift) != nil),
		"1 from a finding of drift until the store has been clean for an hour, otherwise 0.")
	out.gaugeIfKnown("store_pass_age_seconds", passes.AgeSeconds,
		"Time since the start of the last complete reconciliation pass; absent before the first.")
	if s.UncheckedSeconds != nil {
		out.gauge("store_unchecked_seconds", *s.UncheckedSeconds,
			"Time since the last pass ended, or else since the fill began; absent without background passes.")
	}
}

func collectStoreDamage(out samples, s *api.Store) {
	out.gauge("store_damaged", boolToFloat(s.Conditions.OfKind(condition.Damage) != nil),
		"1 from when spot checks miss documents in the target until those are restored, otherwise 0.")

	if c := s.SpotChecks; c != nil {
		out.counter("store_damage_total", float64(c.DamageFound),
			"Times that spot checks found the target damaged, since the last reindex.")
		out.gaugeIfKnown("store_spot_check_age_seconds", c.AgeSeconds, "Time since the last spot check; absent before the first.")
	}
}

func collectStoreLoad(out samples, s *api.Store) {
	out.gauge("store_paused", boolToFloat(s.PausedSince != nil), "1 if an operator has paused the store, otherwise 0.")
	out.gauge("store_throttled", boolToFloat(s.Throttle != nil),
		"1 while the pipeline's throttle holds the store's bulk work, otherwise 0.")

	for _, t := range s.Tables {
		table := out.with("table", t.Name)
		deferred := cmp.Or(t.Deferred, &api.DeferredRows{})
		table.counter("store_updates_total", float64(t.Updates), "Documents that the table's changes have sent to the store.")
		table.gauge("store_deferred_rows", float64(deferred.Rows), "Changed rows of the table whose documents are updated later.")
		table.gauge("store_deferred_seconds", deferred.StaleSeconds, "Age of the oldest change to a deferred row of the table.")
	}

	if s.Cost != nil {
		c := s.Cost.Total
		for work, seconds := range map[string]float64{"changes": c.Changes, "lookups": c.Lookups, "loads": c.Loads, "passes": c.Passes} {
			out.with("work", work).counter("store_database_seconds_total", seconds,
				"Time that the store's statements have spent in the database.")
		}
		if c.Replica > 0 || s.Replica != nil {
			out.counter("store_replica_seconds_total", c.Replica, "The part of the store's database time that was spent on the read replica.")
		}
		out.counter("store_target_seconds_total", c.Target, "Time that the store's writes and comparisons have spent in the target.")
	}

	if r := s.Replica; r != nil {
		out.gauge("store_replica_wait_seconds", r.WaitSeconds, "Time that the store's last batch has waited for the read replica.")
		out.gauge("store_replica_fallback", boolToFloat(r.Fallback != ""),
			"1 while the store loads documents from the primary instead of the read replica, otherwise 0.")
	}

	if e := s.Embeddings; e != nil {
		out.counter("store_embedding_tokens_total", float64(e.Tokens), "Tokens that the embedding provider has processed.")
		out.counter("store_embedded_texts_total", float64(e.Embedded), "Texts that the embedding provider has turned into vectors.")
		out.counter("store_cut_texts_total", float64(e.Cut), "Embedded texts that were cut at max_bytes.")
		out.counter("store_reused_vectors_total", float64(e.Reused),
			"Vectors that were written without a request to the embedding provider.")
		out.gauge("store_pending_vectors", float64(e.Pending),
			"Documents whose vector is missing or outdated until the embedding provider catches up.")
	}
}
