package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devembed"
)

// partEmbeddings names the benchmark of an initial load with vector embeddings. The embedding
// provider responds immediately. The benchmark runs only if it is selected with the -only flag.
const partEmbeddings = "embeddings"

// The row labels in the report of the embeddings benchmark.
const (
	storeCPU  = "CPU time of the store process, µs per document"
	engineCPU = "CPU time of OpenSearch, µs per document"
)

const (
	smallVectors, largeVectors = 384, 3072
	// The scenario with large vectors uses only 1/largeShare of the products.
	largeShare = 8
)

const embedConfig = "embed: [{from: name, to: embedding, url: %q, model: bench}], "

func (b *bench) embeddingScenarios() []scenario {
	return []scenario{
		{fmt.Sprint(smallVectors, " dimensions"), b.newEmbeddingsBenchmark(smallVectors)},
		{"the same documents by `_bulk` alone", b.measureDirectVectorIndexing},
		{fmt.Sprintf("%d dimensions, 1/%d of the products", largeVectors, largeShare), func(ctx context.Context, s *shop) (metricValues, error) {
			s.products /= largeShare
			if err := s.exec(ctx, fmt.Sprintf("TRUNCATE variants; DELETE FROM products WHERE id > %d", s.products)); err != nil {
				return nil, fmt.Errorf("deleting products: %w", err)
			}
			return b.newEmbeddingsBenchmark(largeVectors)(ctx, s)
		}},
		{"without `embed`", b.newEmbeddingsBenchmark(0)},
	}
}

// newEmbeddingsBenchmark returns a function that measures an initial load with embeddings, or
// without them if dimensions is 0.
func (b *bench) newEmbeddingsBenchmark(dimensions int) func(context.Context, *shop) (metricValues, error) {
	return func(ctx context.Context, s *shop) (metricValues, error) {
		provider, setup := &devembed.Provider{Dimensions: dimensions}, storeSetup{delay: longDelay}
		server := httptest.NewServer(provider)
		defer server.Close()
		if dimensions > 0 {
			setup.embed = fmt.Sprintf(embedConfig, server.URL+"/v1")
		}
		before, err := cpuTime(s.enginePID)
		if err != nil {
			return nil, err
		}
		cpu := func(s *shop, _ context.Context, p *indexer, f metricValues) error {
			own, ownErr := cpuTime(p.main)
			engine, err := cpuTime(s.enginePID)
			f[storeCPU], f[engineCPU] = s.microsecondsPerProduct(own), s.microsecondsPerProduct(engine-before)
			return errors.Join(ownErr, err)
		}
		f, err := b.newIndexerMeasurement(b.kafkasyncStarter(setup), cpu, (*shop).measurePeakMemory)(ctx, s)
		if texts, _ := provider.ReadAndResetRequestCounts(); err == nil && dimensions > 0 && texts != s.products {
			err = fmt.Errorf("got %d texts embedded, want %d", texts, s.products)
		}
		return f, err
	}
}

func (s *shop) microsecondsPerProduct(d time.Duration) float64 {
	return float64(d.Microseconds()) / float64(s.products)
}

// measureDirectVectorIndexing sends prebuilt documents with vectors, 1,000 per request on four
// connections. To save memory, all requests have the same vectors.
func (b *bench) measureDirectVectorIndexing(ctx context.Context, s *shop) (metricValues, error) {
	const perRequest, senders = 1000, 4
	var vectors [perRequest][]byte
	for i := range vectors {
		vectors[i], _ = json.Marshal(devembed.FakeEmbedding("bench", fmt.Sprint(i), smallVectors)) // never fails for finite numbers
	}
	_, err := s.sendRequest(ctx, http.MethodPut, "", []byte(`{"settings": {"refresh_interval": -1}}`))
	if err := errors.Join(err, b.awaitIdle(ctx)); err != nil {
		return nil, err
	}
	began, errs := time.Now(), make([]error, senders)
	var running sync.WaitGroup
	for n := range errs {
		running.Go(func() {
			for first := n * perRequest; first < s.products && errs[n] == nil; first += senders * perRequest {
				var body bytes.Buffer
				for id := first; id < min(first+perRequest, s.products); id++ {
					fmt.Fprintf(&body, `{"index":{"_id":"%d"}}`+"\n"+`{"id":%[1]d,"name":"Product number %[1]d","price":%d.99,"category":"Category %d",`+
						`"skus":["SKU-%[1]d","SKU-1%[1]d"],"embedding":%[4]s}`+"\n", id, id%900, id%100, vectors[id-first])
				}
				_, errs[n] = s.sendRequest(ctx, http.MethodPost, "/_bulk?filter_path=errors", body.Bytes())
			}
		})
	}
	running.Wait()
	got, err := s.count(ctx, "*")
	if err = errors.Join(append(errs, err)...); err == nil && got != s.products {
		err = fmt.Errorf("got %d documents, want %d", got, s.products)
	}
	return metricValues{initialLoadRate: float64(s.products) / time.Since(began).Seconds()}, err
}
