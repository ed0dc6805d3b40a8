package embedding

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devembed"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func withFixture(t *testing.T, cfg Config, test func(*testing.T, *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newFixture(t, cfg)) })
}

func TestWrite_SendsEachTextToProviderOnce(t *testing.T) {
	withFixture(t, Config{}, func(t *testing.T, f *fixture) {
		f.provider.SetFault(devembed.Reordered)
		docs := documents(500, "cup", 1)

		f.writeErr = errors.New("the target is down")
		_, err := f.step.EmbedAndWrite(t.Context(), f, f.record.Next.Name, f.record.Next.Definition.Embeds, docs)
		if !errors.Is(err, f.writeErr) {
			t.Fatalf("got %v, want the target's error", err)
		}

		f.writeErr = nil
		f.write(docs...)
		f.checkEmbeddedCount("a retried load", 500)
		f.requireCurrentVectors(docs...)

		f.restart()
		docs = documents(500, "cup", 2)
		f.write(docs...)
		f.checkEmbeddedCount("a restart and new prices", 0)
		f.requireCurrentVectors(docs...)

		live := f.reindex()
		f.write(docs...)
		f.checkEmbeddedCount("a rebuild", 0)

		f.latency = func(int) time.Duration { return time.Second }
		copy(docs, documents(5, "mug", 2))
		var both sync.WaitGroup
		both.Go(func() { f.writeTo(live, docs...) })
		f.write(docs...)
		both.Wait()
		f.checkEmbeddedCount("a change of 1% in both generations", 5)
		f.requireCurrentVectors(docs...)
		if got, want := f.step.Counts(), (record.EmbedCounts{Tokens: 58, Embedded: 5, Reused: 1495}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestWrite_CutsLongTextsAndSkipsEmptyOnes(t *testing.T) {
	withFixture(t, Config{MaxBytes: 16}, func(t *testing.T, f *fixture) {
		f.write(document(0, "was here", 1))
		f.write(document(0, " ", 1), document(1, "茶茶茶茶茶茶", 1), document(2, "茶茶茶茶茶杯", 1),
			target.Document{ID: "3", Body: []byte(`{"text":null}`)},
			target.Document{ID: "4", Body: []byte(`{"text":["a", 1]}`)})

		f.checkEmbeddedCount("equal, empty and other texts", 3)
		f.requireVector(f.stored(1), "茶茶茶茶茶")
		f.requireVector(f.stored(2), "茶茶茶茶茶")
		f.requireVector(f.stored(4), `["a", 1]`)
		if f.stored(0).Vectors[0].Values != nil || f.stored(3).Vectors[0].Values != nil ||
			f.countPending() > 0 || f.step.Counts().Cut != 1 {
			t.Errorf("got %+v, %+v and %+v, want no vectors, and one cut text",
				f.stored(0), f.stored(3), f.step.Counts())
		}
	})
}

func TestWrite_TextRejectedByProviderDoesNotBlockOtherTexts(t *testing.T) {
	withFixture(t, Config{}, func(t *testing.T, f *fixture) {
		docs := documents(100, "cup", 1)
		f.write(docs[37])
		docs[37] = document(37, devembed.Poison, 2)

		rejected := f.write(docs...)
		got := f.stored(37)
		if len(rejected) != 1 || !strings.Contains(fmt.Sprint(rejected["37"]), "cannot process the input") ||
			f.step.CheckProvidersAndSaveUsage(t.Context(), f) != nil {
			t.Errorf("got the rejections %v, want one for document 37, and no outage", rejected)
		}
		if got.Vectors[0].Values != nil || string(got.Body) != string(docs[37].Body) ||
			got.ContentHashForTarget() == target.Hash(got.Body) {
			t.Errorf("got %+v, want the new price, no vector, and a hash that differs", got)
		}

		f.requireCurrentVectors(slices.Delete(docs, 37, 38)...)
		f.checkEmbeddedCount("one rejection", 100)
	})
}

func TestWrite_StoresDocumentsWithoutNewVectorsDuringProviderOutage(t *testing.T) {
	for fault, want := range map[devembed.Fault]string{
		devembed.RateLimited:     "status 429",
		devembed.Broken:          "status 500",
		devembed.Silent:          "no response within 30s",
		devembed.Short:           "vectors for",
		devembed.WrongDimensions: "another model",
		devembed.OtherModel:      "another model",
	} {
		t.Run(string(fault), func(t *testing.T) {
			withFixture(t, Config{}, func(t *testing.T, f *fixture) {
				f.write(documents(300, "cup", 1)...)
				f.restart()
				f.provider.SetFault(fault)

				docs := documents(400, "mug", 2)
				began := time.Now()
				rejected := f.write(docs...)
				if len(rejected) > 0 || f.countPending() != 400 || time.Since(began) > requestTimeout {
					t.Fatalf("got %d refused and %d pending after %s, want all pending within 30s",
						len(rejected), f.countPending(), time.Since(began))
				}
				f.requireVector(f.stored(7), fmt.Sprintf("%-30s%10d", "cup", 7))
				if err := f.step.CheckProvidersAndSaveUsage(t.Context(), f); !strings.Contains(fmt.Sprint(err), want) {
					t.Errorf("got %v, want %q", err, want)
				}

				f.provider.ReadAndResetRequestCounts()
				began = time.Now()
				docs = documents(400, "mug", 3)
				f.write(docs[7], target.Document{ID: "400", Version: 4})
				_, requests := f.provider.ReadAndResetRequestCounts()
				if requests > 0 || time.Since(began) > 0 ||
					string(f.stored(7).Body) != string(docs[7].Body) || f.stored(400).Version != 4 {
					t.Errorf("got %d requests and %s after %s, want the price and the delete at once",
						requests, f.stored(7).Body, time.Since(began))
				}

				f.provider.SetFault(devembed.None)
				f.embedAllPending(docs)
				f.requireCurrentVectors(docs...)
				f.checkEmbeddedCount("the outage", 400)
			})
		})
	}
}

func TestWrite_HonorsRetryAfter(t *testing.T) {
	withFixture(t, Config{}, func(t *testing.T, f *fixture) {
		f.write(document(0, "the trial", 1))
		f.provider.ReadAndResetRequestCounts()
		f.provider.SetFault(devembed.RateLimited)
		time.AfterFunc(time.Second, func() { f.provider.SetFault(devembed.None) })

		began := time.Now()
		f.write(document(1, "cup", 1))
		_, requests := f.provider.ReadAndResetRequestCounts()
		if requests != 2 || time.Since(began) != devembed.RetryAfter*time.Second {
			t.Errorf("got %d requests in %s, want 2 in %d s", requests, time.Since(began), devembed.RetryAfter)
		}
		f.requireCurrentVectors(document(1, "cup", 1))
	})
}

func TestRetryAfter_ReadsSecondsAndDates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inOneMinute := time.Now().Add(time.Minute).UTC().Format(http.TimeFormat)
		for value, want := range map[string]time.Duration{
			"1.5": 1500 * time.Millisecond, "1e99": time.Hour, "NaN": 0, "": 0, inOneMinute: time.Minute,
		} {
			if got := target.RetryAfter(http.Header{"Retry-After": {value}}, maxRetryAfter); got != want {
				t.Errorf("%q: got %s, want %s", value, got, want)
			}
		}
	})
}

func TestWrite_ShrinksBatchesForSlowProvider(t *testing.T) {
	withFixture(t, Config{}, func(_ *testing.T, f *fixture) {
		f.latency = func(texts int) time.Duration { return time.Duration(texts) * time.Second }
		docs := documents(300, "cup", 1)
		f.write(docs...)
		f.embedAllPending(docs)
		f.requireCurrentVectors(docs...)
	})
}

func TestWrite_SharesRateLimitAmongProcesses(t *testing.T) {
	withFixture(t, Config{TokensPerMinute: 8000}, func(t *testing.T, f *fixture) {
		f.processes = 2
		docs := documents(1000, "cup", 1)
		began := time.Now()
		var bulk sync.WaitGroup
		bulk.Go(func() {
			f.write(docs...)
			f.embedAllPending(docs)
		})

		wait.For(t.Context(), 10*time.Second)
		edit := document(2000, "an edit", 1)
		f.write(edit)
		if time.Since(began) != 10*time.Second {
			t.Errorf("got the edit after %s, want no wait", time.Since(began)-10*time.Second)
		}

		bulk.Wait()
		f.requireCurrentVectors(append(docs, edit)...)
		if rate := float64(f.step.Counts().Tokens) / time.Since(began).Minutes(); rate > 4000 || rate < 3000 {
			t.Errorf("got %.0f tokens per minute, want almost half of 8,000", rate)
		}
	})
}

func TestWrite_DailyTokenLimitSurvivesRestart(t *testing.T) {
	withFixture(t, Config{TokensPerDay: 2000}, func(t *testing.T, f *fixture) {
		docs := documents(300, "cup", 1)
		for range 2 {
			f.write(docs...)
			err := f.step.CheckProvidersAndSaveUsage(t.Context(), f)
			if !strings.Contains(fmt.Sprint(err), "daily limit of 2,000 tokens") {
				t.Errorf("got %v, want the daily limit", err)
			}
			f.restart()
		}

		texts, _ := f.provider.ReadAndResetRequestCounts()
		if texts < 180 || texts > 210 || f.countPending() != 300-texts {
			t.Errorf("got %d texts of 10 tokens and %d pending, want about 200 and the rest", texts, f.countPending())
		}

		wait.For(t.Context(), 24*time.Hour)
		f.embedAllPending(docs)
		f.requireCurrentVectors(docs...)
	})
}

func TestWrite_NeverMixesVectorsOfDifferentModels(t *testing.T) {
	withFixture(t, Config{}, func(t *testing.T, f *fixture) {
		f.write(document(1, "cup", 1), document(2, "pot", 1))
		f.cfg.Model = "large"
		live := f.reindex()

		docs := []target.Document{document(1, "mug", 2), document(2, "pot", 2)}
		f.write(docs...)
		f.requireCurrentVectors(docs...)
		f.writeTo(live, docs...)
		f.checkEmbeddedCount("a new model", 4)

		f.cfg.Model = "small"
		f.requireVector(f.generations[live.Name]["1"], "cup")
		f.requireVector(f.generations[live.Name]["2"], "pot")
		if f.step.CanEmbedNow(f, live.Definition.Embeds) {
			t.Error("got the previous model available, want it unavailable")
		}
	})
}

func TestWrite_LimitsMemoryUsedForVectors(t *testing.T) {
	withFixture(t, Config{Dimensions: 3072, BatchSize: 2048}, func(t *testing.T, f *fixture) {
		f.provider.Dimensions = 3072
		f.write(documents(120, "cup", 1)...)

		if f.largest > maxPartBytes || f.largest < maxPartBytes/2 {
			t.Errorf("got %d bytes of vectors in one write, want almost %d", f.largest, maxPartBytes)
		}

		var c cache
		for i := range 100 {
			c.storeResults([]*text{{source: fmt.Sprint(i), values: make([]byte, 0, 1<<20)}})
		}
		if n := len(c.fresh) + len(c.stale); n > 2*cacheBytes>>20 || c.cachedVector("85") == nil {
			t.Errorf("got %d MiB in the cache, want the last 16 to 32", n)
		}
	})
}

func TestWrite_FailsIfDocumentsWereLoadedTooLongAgo(t *testing.T) {
	withFixture(t, Config{Concurrency: 1}, func(t *testing.T, f *fixture) {
		f.step.partSlots <- struct{}{}
		time.AfterFunc(2*target.MaxLoadToWriteDelay, func() { <-f.step.partSlots })
		_, err := f.step.EmbedAndWrite(t.Context(), f, "", f.record.Next.Definition.Embeds,
			documents(pace.Small+1, "cup", 1))
		if err == nil || len(f.generations) > 0 {
			t.Errorf("got %v and %d generations, want an error and no write", err, len(f.generations))
		}
	})
}

func TestEmbedTrialDocument_ExplainsFailuresWithoutSecrets(t *testing.T) {
	for want, change := range map[string]func(*fixture){
		"correct api_key": func(f *fixture) { f.provider.APIKey = "another" },
		"no such route, with the key ***": func(f *fixture) {
			f.cfg.URL = "http://user:" + apiKey + "@provider/v2?key=" + apiKey
		},
		"with 32 dimensions instead of 64": func(f *fixture) { f.cfg.Dimensions = 64 },
		"no response": func(f *fixture) {
			f.cfg.URL += "?key=" + apiKey
			f.provider.SetFault(devembed.Silent)
		},
	} {
		withFixture(t, Config{}, func(t *testing.T, f *fixture) {
			change(f)
			f.restart()
			err := f.step.EmbedTrialDocument(t.Context(), &target.Document{})
			got := fmt.Sprintf("%v %+v %#v", err, f.cfg, f.cfg)
			if !strings.Contains(got, want) || strings.Contains(got, apiKey) {
				t.Errorf("got %s, want %q and no key", got, want)
			}
		})
	}
}

func TestEncodeVector_FormatsEveryNumberAsFloat(t *testing.T) {
	var got floats
	const want = "[0.0,-1.0,0.25,1e-09,2e+06]"
	err := got.UnmarshalJSON([]byte(`[0, -1, 0.25, 1e-9, 2000000]`))
	if err != nil || string(encodeVector(got)) != want {
		t.Errorf("got %s and %v, want %s", encodeVector(got), err, want)
	}

	if err := got.UnmarshalJSON([]byte(`"AADAfw=="`)); err != nil || isValidVector(got) {
		t.Errorf("got %v and %v, want an invalid vector for NaN", got, err)
	}
}

// A change of these values would make every installation pay for all of its texts again.
func TestHashOfModelAndText_IsStableAcrossReleases(t *testing.T) {
	const want = "79277a9870c7e5b0222016f76f18a16c3fc2310a"
	if got := hashOfModelAndText(Config{Model: "text-embedding-3-small"}.ReplicatedSettings(), Probe); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestWrite_SmallWriteWithFewNewTextsOvertakes(t *testing.T) {
	withFixture(t, Config{Concurrency: 1}, func(t *testing.T, f *fixture) {
		docs := documents(300, "cup", 1)
		f.write(docs...)

		f.latency = func(texts int) time.Duration { return time.Duration(min(texts-2, 1)) * time.Second }
		var bulk sync.WaitGroup
		for part := range slices.Chunk(documents(300, "mug", 1)[100:], 50) { // the end of a backfill
			bulk.Go(func() { f.write(part...) })
		}

		wait.For(t.Context(), time.Millisecond)
		began := time.Now()
		edits := append(docs[:99:99], document(99, "an edit", 1))
		f.write(edits...)
		if time.Since(began) > 0 {
			t.Errorf("got the edits after %s, want no wait", time.Since(began))
		}

		bulk.Wait()
		f.requireCurrentVectors(edits...)
	})
}
