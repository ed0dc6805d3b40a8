package record_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestEmbeddingModelChange_IsReportedIfLiveVectorsWouldBeOverwritten(t *testing.T) {
	old := record.Embed{To: "v", Model: "old"}
	for name, c := range map[string]struct {
		embeds          []record.Embed
		inPlace, probed bool
		want            string
	}{
		"a new model":                 {[]record.Embed{{To: "v", Model: "new"}}, true, true, "v"},
		"in a new index":              {[]record.Embed{{To: "v", Model: "new"}}, false, true, ""},
		"in a new field":              {[]record.Embed{old, {To: "w", Model: "new"}}, true, true, ""},
		"the old one never answered":  {[]record.Embed{{To: "v", Model: "new"}}, true, false, ""},
		"the same model, another cut": {[]record.Embed{{To: "v", Model: "old", MaxBytes: 9}}, true, true, ""},
	} {
		var r record.Record
		r.StartReindexIfNeeded(record.Definition{InPlace: c.inPlace, Embeds: []record.Embed{old}}, time.Now())
		if c.probed {
			probed := &record.Embedding{Probes: map[string][]byte{"old": {1}}}
			r.ApplyStoreEvent(&record.Event{Embedding: probed}, time.Now())
		}

		got := r.VectorFieldWithChangedModel(&record.Definition{InPlace: c.inPlace, Embeds: c.embeds})
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestEmbeddingCounters_SurviveConfigReload(t *testing.T) {
	var total record.EmbedCounts
	total.AddDifference(record.EmbedCounts{Tokens: 5}, record.EmbedCounts{Tokens: 9, Reused: 1})
	total.AddDifference(record.EmbedCounts{Tokens: 9, Reused: 1}, record.EmbedCounts{Tokens: 2, Reused: 3})
	if want := (record.EmbedCounts{Tokens: 6, Reused: 4}); total != want {
		t.Errorf("got %+v, want %+v", total, want)
	}
}
