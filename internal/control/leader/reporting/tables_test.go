package reporting

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

func TestTableLag_IncludesLookupAndPassDelays(t *testing.T) {
	var known record.Record
	began := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	known.StartReindexIfNeeded(record.Definition{Hash: "query"}, began)
	now := began.Add(time.Hour)
	request := &record.Request{Why: "a change"}
	last := &record.Pass{Began: now.Add(-30 * time.Second)}
	awaitPass := dependency.Table{Reason: "no link"}
	unseen := dependency.Table{Reason: "a materialized view", Unseen: true}

	for _, test := range []struct {
		name    string
		table   dependency.Table
		lookups []source.Lookup
		passes  record.Passes
		want    float64
	}{
		{
			name:    "a child",
			lookups: []source.Lookup{{Direct: true}},
			passes:  record.Passes{Requested: request, Last: last},
			want:    1,
		},
		{name: "a parent", lookups: []source.Lookup{{Direct: true}, {}}, want: 3},
		{name: "no pass is pending", table: awaitPass, passes: record.Passes{Last: last}, want: 3},
		{
			name:   "a pass is requested",
			table:  awaitPass,
			passes: record.Passes{Requested: request, Last: last},
			want:   30,
		},
		{
			name:   "a pass runs",
			table:  awaitPass,
			passes: record.Passes{Current: &record.Pass{Request: *request}, Last: last},
			want:   30,
		},
		{
			name:   "regular passes",
			table:  unseen,
			passes: record.Passes{Regular: "a view", Last: last},
			want:   30,
		},
		{
			name:   "no pass since the fill",
			table:  unseen,
			passes: record.Passes{Regular: "a view"},
			want:   3600,
		},
	} {
		gen := known.NewestGeneration()
		gen.Passes = test.passes
		d := tableLagInputs{lag: time.Second, queued: 2 * time.Second, generation: gen, now: now}
		if got := d.replicationLagOfTable(&test.table, test.lookups).Seconds(); got != test.want {
			t.Errorf("%s: got a delay of %g s, want %g s", test.name, got, test.want)
		}
	}
}
