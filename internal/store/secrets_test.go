package store

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

func TestUpgrade_KeepsOnlyTheSecretsThatDocumentsHave(t *testing.T) {
	definition := record.Definition{Hash: "same", Table: "public.users"}
	stored := record.Record{Live: &record.Generation{Name: "20260101-000000", Definition: definition, Stage: record.Sent}}

	s := New(Config{
		Definition: definition,
		Logger:     slog.New(slog.DiscardHandler),
		Documents:  func(source.Query) source.Documents { return nil },
		Columns: func(context.Context, source.Query) ([]source.ResultColumn, error) {
			return []source.ResultColumn{{Name: "token", Key: true}, {Name: "email"}, {Name: "password"}}, nil
		},
		Report: func(_ context.Context, r *record.Report) (record.Answer, error) {
			stored.ApplyStoreEvent(r.Event, time.Now())
			return record.Answer{Record: stored, Now: time.Now()}, nil
		},
	})

	gen := newGeneration(s, stored.Live, nil)
	if err := (&analyzer{gen: gen}).recordCopiedSecrets(t.Context(), nil, stored.Live); err != nil {
		t.Fatal(err)
	}
	if !gen.hasChanged(stored.Live) {
		t.Error("got a generation that keeps running, want a restart with the filter")
	}
	if stored.StartReindexIfNeeded(definition, time.Now()); stored.Next != nil {
		t.Fatalf("got the reindex %+v, want none", stored.Next)
	}

	definition.Hash = "other settings"
	stored.StartReindexIfNeeded(definition, time.Now())

	for _, known := range []*record.Generation{stored.Live, stored.Next} {
		filter := secretFilter{secrets: known.Secrets, onNew: func() {}}
		row := []source.Field{{Name: "token", Key: true}, {Name: "password"}, {Name: "otp_secret"}}
		if got := slices.DeleteFunc(row, filter.leavesOut); len(got) != 2 || got[1].Name != "password" {
			t.Errorf("fill %s: got the fields %v, want token and password", known.Name, got)
		}
	}
}
