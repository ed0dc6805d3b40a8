package reporting

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// addTableStatus lists in a store's status each table that the store's newest query reads, and how
// long the table's changes take to reach the documents. one.LagSeconds must already be set; the age
// of deferred rows is added to it.
func (rep *Reporter) addTableStatus(one *api.Store, known *record.Record) {
	gen := known.NewestGeneration()
	if gen == nil || gen.Trace == nil || gen.Followed == "" {
		return
	}
	m := rep.stores.Pipelines.Find(gen.Definition.Pipeline)
	if m == nil {
		return
	}

	d := tableLagInputs{
		lag:        time.Duration(one.LagSeconds * float64(time.Second)),
		queued:     m.Dependencies.OldestQueuedChangeAge(),
		generation: gen,
		now:        time.Now(),
	}
	deferred, age := rep.stores.DeferredRows(one.Name, known.Live)
	if one.LagSeconds >= 0 {
		one.LagSeconds = max(one.LagSeconds, age.Seconds())
	}

	for i, t := range rep.stores.ClassifyTables(gen, m) {
		shown := api.StoreTable{Name: t.Name, Mode: api.TableTraced, Reason: t.Reason, Advice: api.EmptyIfNil(t.Advice)}
		shown.Updates = m.Dependencies.Usage(one.Name, t.Name).Updates

		rows := deferredOf(deferred, t.Name)
		if rows.Rows > 0 {
			shown.Deferred = &api.DeferredRows{
				Rows:         rows.Rows,
				Column:       rows.Column,
				StaleSeconds: rows.Age.Seconds(),
				Large:        rows.Large,
				Unsent:       rows.Unsent,
			}
		}

		if t.Reason != "" {
			shown.Mode = api.TableReconciled
		}
		if gen == known.Live && one.State != api.StoreWaiting && one.LagSeconds >= 0 {
			shown.DelaySeconds = new(max(rows.Age, d.replicationLagOfTable(&t, gen.Trace.Tables[i].Lookups)).Seconds())
		}
		one.Tables = append(one.Tables, shown)
	}
}

// tableLagInputs holds the measurements for estimating how long a change to a table takes to reach
// the store's documents.
type tableLagInputs struct {
	lag        time.Duration // of the store
	queued     time.Duration // longest wait of a change for its affected documents to be found
	generation *record.Generation
	now        time.Time
}

// replicationLagOfTable returns the maximum age of a change to the table that has not reached the
// store's documents yet.
func (i *tableLagInputs) replicationLagOfTable(t *dependency.Table, lookups []source.Lookup) time.Duration {
	if t.Reason == "" && !slices.ContainsFunc(lookups, func(l source.Lookup) bool { return !l.Direct }) {
		return i.lag
	}

	delay := i.lag + i.queued
	passes := api.NewReconciliationStatus(&i.generation.Passes, i.now)
	awaitsPass := t.Unseen || t.Reason != "" && passes != nil && passes.Pending != ""
	if !awaitsPass {
		return delay
	}

	compared := i.generation.LoadStartTime()
	if last := i.generation.Passes.Last; last != nil {
		compared = last.Began
	}
	return max(delay, i.now.Sub(compared))
}

// embeddingStatus returns the status of a store's vectors; nil if it has none.
func embeddingStatus(counts record.EmbedCounts, known *record.Record, live record.Reports) *api.Embeddings {
	if newest := known.NewestGeneration(); newest == nil || len(newest.Definition.Embeds) == 0 {
		return nil
	}
	status := &api.Embeddings{EmbedCounts: counts}
	for _, gen := range known.ActiveGenerations() {
		status.Pending += live.Progress(known, gen.Name).PendingVectors
	}
	return status
}

// deferredOf returns the deferred rows of a table, which may stand for that table of all tenants.
func deferredOf(byTable map[string]dependency.Deferred, table string) (sum dependency.Deferred) {
	for name, d := range byTable {
		if source.IsAmongTables(name, []string{table}) {
			sum = sum.Add(d)
		}
	}
	return sum
}
