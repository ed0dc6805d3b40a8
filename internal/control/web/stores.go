package web

import (
	"cmp"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func (h *handlers) addStoreRoutes(mux *http.ServeMux) {
	addCommandRoute(h, mux, "stores/{name}/report", func(o *api.StoreHeartbeat, r *http.Request) { o.Store = r.PathValue("name") })
	addCommandRoute(h, mux, "stores/{name}/listen", func(o *api.StoreLongPoll, r *http.Request) { o.Store = r.PathValue("name") })
	addCommandRoute(h, mux, "stores/listen", func(*api.AllStoresLongPoll, *http.Request) {})
	addCommandRoute(h, mux, "stores/{name}/wait", func(o *api.WaitForStore, r *http.Request) { o.Store = r.PathValue("name") })
	addCommandRoute(h, mux, "stores/{name}/explain", func(o *api.ExplainDocument, r *http.Request) { o.Store = r.PathValue("name") })
	for verb, resume := range map[string]bool{"pause": false, "resume": true} {
		set := func(o *api.PauseStore, r *http.Request) {
			o.Store, o.Resume = cmp.Or(r.PathValue("name"), o.Store), resume
		}
		addCommandRoute(h, mux, "stores/"+verb, set)
		addCommandRoute(h, mux, "stores/{name}/"+verb, set)
	}
	for _, do := range []string{"rebuild", "verify", "retry", "adopt", "drop"} {
		addCommandRoute(h, mux, "stores/{name}/"+do, func(o *api.ManageStore, r *http.Request) { o.Store, o.Do = r.PathValue("name"), do })
	}
}

func (h *handlers) serveStores(w http.ResponseWriter, r *http.Request) {
	h.writeJSON(w, api.ReplaceNilListsInStores(h.statusFor(r).Stores))
}

// StoreMetrics is a prometheus.Collector for the stores. Only the leader reports these metrics.
type StoreMetrics struct {
	stores func() []api.Store

	waiting, filling, processes, documents, behind, refused, differences *prometheus.Desc
	updates, deferred, deferredAge                                       *prometheus.Desc
	paused, throttled, unchecked, database, target                       *prometheus.Desc
	drift, drifting, passAge                                             *prometheus.Desc
	tokens, embedded, cut, reused, pending                               *prometheus.Desc
}

// NewStoreMetrics returns the collector; the caller registers it.
func NewStoreMetrics(stores func() []api.Store) *StoreMetrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("kafkasync_store_"+name, help, append([]string{"store"}, labels...), nil)
	}
	byTable := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("kafkasync_store_"+name, help, []string{"store", "table"}, nil)
	}
	return &StoreMetrics{
		updates:     byTable("updates_total", "Documents that the table's changes have sent to the store."),
		deferred:    byTable("deferred_rows", "Changed rows of the table whose documents are updated later."),
		deferredAge: byTable("deferred_seconds", "Age of the oldest change to a deferred row of the table."),

		stores:    stores,
		waiting:   desc("waiting", "1 if the store is waiting for its target, the database, a store process or an operator, otherwise 0."),
		filling:   desc("filling", "1 during the store's initial load or a reindex, otherwise 0."),
		processes: desc("processes", "Number of 'kafkasync stores' processes that are running the store."),
		documents: desc("documents", "Documents in the target; absent while unknown."),
		behind: desc("behind_seconds", "Age of the oldest Kafka message that the store has not applied, "+
			"or the pipeline's lag if greater; absent while unknown."),
		refused:     desc("refused", "Documents that the query cannot build or the target rejects. The count is capped at 101."),
		differences: desc("differences", "Documents that the last verification found wrong and did not repair."),
		drift:       desc("drift_total", "Stale documents that background passes found and no change explains, since the last reindex."),
		drifting:    desc("drifting", "1 from a finding of drift until the store has been clean for an hour, otherwise 0."),
		passAge:     desc("pass_age_seconds", "Time since the start of the last complete reconciliation pass; absent before the first."),
		paused:      desc("paused", "1 if an operator has paused the store, otherwise 0."),
		throttled:   desc("throttled", "1 while the pipeline's throttle holds the store's bulk work, otherwise 0."),
		unchecked:   desc("unchecked_seconds", "Time since the last pass ended, or else since the fill began; absent without background passes."),
		database:    desc("database_seconds_total", "Time that the store's statements have spent in the database.", "work"),
		target:      desc("target_seconds_total", "Time that the store's writes and comparisons have spent in the target."),
		tokens:      desc("embedding_tokens_total", "Tokens that the embedding provider has processed."),
		embedded:    desc("embedded_texts_total", "Texts that the embedding provider has turned into vectors."),
		cut:         desc("cut_texts_total", "Embedded texts that were cut at max_bytes."),
		reused:      desc("reused_vectors_total", "Vectors that were written without a request to the embedding provider."),
		pending:     desc("pending_vectors", "Documents whose vector is missing or outdated until the embedding provider catches up."),
	}
}

// Describe sends the description of every metric.
func (m *StoreMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		m.waiting, m.filling, m.processes, m.documents, m.behind, m.refused, m.differences, m.drift, m.drifting, m.passAge,
		m.paused, m.throttled, m.unchecked, m.database, m.target,
		m.tokens, m.embedded, m.cut, m.reused, m.pending, m.updates, m.deferred, m.deferredAge,
	} {
		ch <- d
	}
}

// Collect sends the current value of every metric.
func (m *StoreMetrics) Collect(ch chan<- prometheus.Metric) {
	for _, s := range m.stores() {
		refused, differences := len(s.Refused), s.Verification.Unrepaired()
		if s.MoreRefused {
			refused = record.MaxListedRejections + 1
		}
		drift, passes := cmp.Or(s.Drift, &api.Drift{}), cmp.Or(s.Reconciliation, &api.Reconciliation{AgeSeconds: -1})
		sendMetric(ch, m.drift, prometheus.CounterValue, float64(drift.Documents), s.Name)
		for _, t := range s.Tables {
			deferred := cmp.Or(t.Deferred, &api.DeferredRows{})
			sendMetric(ch, m.updates, prometheus.CounterValue, float64(t.Updates), s.Name, t.Name)
			sendMetric(ch, m.deferred, prometheus.GaugeValue, float64(deferred.Rows), s.Name, t.Name)
			sendMetric(ch, m.deferredAge, prometheus.GaugeValue, deferred.StaleSeconds, s.Name, t.Name)
		}
		m.collectLoad(ch, &s)
		if e := s.Embeddings; e != nil {
			for d, n := range map[*prometheus.Desc]uint64{m.tokens: e.Tokens, m.embedded: e.Embedded, m.cut: e.Cut, m.reused: e.Reused} {
				sendMetric(ch, d, prometheus.CounterValue, float64(n), s.Name)
			}
			sendMetric(ch, m.pending, prometheus.GaugeValue, float64(e.Pending), s.Name)
		}
		for d, value := range map[*prometheus.Desc]float64{
			m.waiting: boolToFloat(s.State == api.StoreWaiting), m.filling: boolToFloat(s.Filling != nil), m.processes: float64(s.Processes),
			m.documents: float64(s.Documents), m.behind: s.BehindSeconds, m.refused: float64(refused), m.differences: float64(differences),
			m.drifting: boolToFloat(drift.Recent), m.passAge: passes.AgeSeconds,
		} {
			if value >= 0 {
				sendMetric(ch, d, prometheus.GaugeValue, value, s.Name)
			}
		}
	}
}

func (m *StoreMetrics) collectLoad(ch chan<- prometheus.Metric, s *api.Store) {
	sendMetric(ch, m.paused, prometheus.GaugeValue, boolToFloat(s.PausedSince != nil), s.Name)
	sendMetric(ch, m.throttled, prometheus.GaugeValue, boolToFloat(s.Throttle != nil), s.Name)
	if s.UncheckedSeconds != nil {
		sendMetric(ch, m.unchecked, prometheus.GaugeValue, *s.UncheckedSeconds, s.Name)
	}
	if s.Cost == nil {
		return
	}
	c := s.Cost.Total
	for work, seconds := range map[string]float64{"changes": c.Changes, "lookups": c.Lookups, "loads": c.Loads, "passes": c.Passes} {
		sendMetric(ch, m.database, prometheus.CounterValue, seconds, s.Name, work)
	}
	sendMetric(ch, m.target, prometheus.CounterValue, c.Target, s.Name)
}
