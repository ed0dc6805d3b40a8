package embedding

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devembed"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Halving finds a size of at least half the limit.
func TestWrite_KeepsTheRequestSizeThatWorks(t *testing.T) {
	tier.Set(t, tier.Targets)
	for name, c := range map[string]struct{ status, texts, tokens, requests int }{
		"32 texts":      {http.StatusRequestEntityTooLarge, 32, 1e6, 40},
		"100 texts":     {http.StatusBadRequest, 100, 1e6, 24},
		"tokens":        {http.StatusBadRequest, 2048, 4000, 64},
		"a small quota": {http.StatusTooManyRequests, 2048, 4000, 64},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, Config{Concurrency: 1}, func(t *testing.T, f *fixture) {
				var refused atomic.Int64
				f.refuse = func(texts []string) int {
					if len(texts) <= c.texts && len(strings.Join(texts, "")) <= 4*c.tokens {
						return 0
					}
					refused.Add(1)
					return c.status
				}

				for _, word := range []string{"a ", "cup "} { // the texts get longer
					docs := documents(1000, strings.Repeat(word, 100), 1)
					f.write(docs...)
					f.embedAllPending(docs)
					f.checkEmbeddedCount("a load", 1000)
				}

				refused.Store(0)
				docs := documents(1000, strings.Repeat("mug ", 100), 1)
				f.write(docs...)
				f.requireCurrentVectors(docs...)
				if _, requests := f.provider.ReadAndResetRequestCounts(); refused.Load() > 0 || requests > c.requests {
					t.Errorf("got %d refused and %d accepted requests, want none and at most %d",
						refused.Load(), requests, c.requests)
				}
			})
		})
	}
}

func TestWrite_InvalidVectorRejectsOnlyItsDocument(t *testing.T) {
	withFixture(t, Config{}, func(t *testing.T, f *fixture) {
		docs := documents(100, "cup", 1)
		docs[37] = document(37, devembed.NotANumber, 1)

		for _, want := range []int{100, 1} {
			refused := f.write(docs...)
			if len(refused) != 1 || !errors.Is(refused["37"], errInvalidVector) || len(vectorsOf(f.stored(37))) > 0 {
				t.Errorf("got %v and %v, want document 37 rejected, and without a vector", refused, f.stored(37))
			}
			f.checkEmbeddedCount("a write", want)
		}

		f.requireCurrentVectors(slices.Delete(docs, 37, 38)...)
	})
}

func TestWrite_SpendsNothingWhileTargetRejectsVectors(t *testing.T) {
	withFixture(t, Config{Concurrency: 1}, func(t *testing.T, f *fixture) {
		docs := documents(1000, "cup", 1)
		wrong := errors.New("expected 4 dimensions")

		f.rejection = wrong
		f.write(docs...)
		f.checkEmbeddedCount("a failed trial", 0)
		err := f.step.CheckProvidersAndSaveUsage(t.Context(), f)
		if !errors.Is(err, wrong) || f.countPending() != 1000 {
			t.Errorf("got %v and %d pending, want the target's error and all", err, f.countPending())
		}
		corrected := &record.Definition{InPlace: true, Embeds: []record.Embed{{To: f.cfg.To, Model: "corrected"}}}
		if field := f.record.VectorFieldWithChangedModel(corrected); field != "" {
			t.Errorf("got a changed model for %q, want the correction accepted", field)
		}

		f.rejection = nil
		f.embedAllPending(docs)
		f.requireCurrentVectors(docs...)
		f.checkEmbeddedCount("a corrected target", 1000)

		f.rejection = wrong
		f.write(documents(1000, "mug", 1)...)
		f.checkEmbeddedCount("a target that breaks later", DefaultBatchSize-1)
	})
}

func TestAddCost_WarnsOnlyIfVectorsCannotBeReused(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"<nil>": func(c *Config) {
			c.To = "renamed"
			c.MaxBytes = 500
			c.Request = map[string]any{"user": "me"}
		},
		"about 50,000 tokens for 5,000 rows": func(c *Config) { c.Revision = "2" },
	} {
		withFixture(t, Config{}, func(t *testing.T, f *fixture) {
			docs := documents(100, "cup", 1)
			f.write(docs...)

			change(&f.cfg)
			f.reindex()

			var cost target.EmbedCost
			err := f.step.AddCost(t.Context(), &cost, &f.record, f.record.Next.Name, f.cfg.ReplicatedSettings(), docs)
			if got := fmt.Sprint(cost.Warning("v", 100, 5000)); err != nil || !strings.Contains(got, want) {
				t.Errorf("got %s and %v, want %s", got, err, want)
			}
			f.checkEmbeddedCount("a load and an estimate", 100)
		})
	}
}

func TestWrite_ReadsLiveIndexOnlyIfItMayHaveTheModel(t *testing.T) {
	for _, c := range []struct {
		model             string
		dropped, wantRead bool
	}{{"small", false, true}, {"large", false, false}, {"small", true, true}} {
		withFixture(t, Config{}, func(t *testing.T, f *fixture) {
			docs := documents(10, "cup", 1)
			f.write(docs...)

			f.cfg.Model = c.model
			live := f.reindex()
			f.read = nil
			if c.dropped { // a stored record may lack them
				live.Definition.Embeds = nil
			}

			f.write(docs...)
			f.requireCurrentVectors(docs...)
			if slices.Contains(f.read, live.Name) != c.wantRead {
				t.Errorf("%+v: got reads of %q, want a read of the live index %s: %t",
					c, f.read, live.Name, c.wantRead)
			}
		})
	}
}
