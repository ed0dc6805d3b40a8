package stores

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/shop"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devembed"
)

// The labels of the rows about embeddings.
const (
	storeCPU  = "CPU time of the store process, µs per document"
	engineCPU = "CPU time of OpenSearch, µs per document"
)

const (
	smallVectors, largeVectors = 384, 3072
	// The scenario with large vectors uses only 1/largeShare of the products.
	largeShare = 8
)

func embeddingScenarios() []scenario {
	return []scenario{
		{fmt.Sprint(smallVectors, " dimensions"), loadWithEmbeddings(smallVectors)},
		{"the same documents by `_bulk` alone", (*trial).measureBulkAPIWithVectors},
		{fmt.Sprintf("%d dimensions, 1/%d of the products", largeVectors, largeShare), (*trial).measureLargeVectors},
		{"without `embed`", loadWithEmbeddings(0)},
	}
}

func (t *trial) measureLargeVectors(ctx context.Context) error {
	t.Products /= largeShare
	if err := t.Exec(ctx, fmt.Sprint("TRUNCATE variants; DELETE FROM products WHERE id > ", t.Products)); err != nil {
		return err
	}
	return loadWithEmbeddings(largeVectors)(t, ctx)
}

// loadWithEmbeddings returns a step that measures an initial load with embeddings, or without them
// if dimensions is 0.
func loadWithEmbeddings(dimensions int) step {
	return func(t *trial, ctx context.Context) error {
		provider := &devembed.Provider{Dimensions: dimensions}
		server := httptest.NewServer(provider)
		defer server.Close()

		var store shop.Store
		if dimensions > 0 {
			store.EmbedURL = server.URL + "/v1"
		}

		before, err := machine.CPUTime(t.EnginePID)
		if err != nil {
			return err
		}
		measureCPU := func(t *trial, _ context.Context) error {
			own, ownErr := machine.CPUTime(t.WriterPID)
			engine, err := machine.CPUTime(t.EnginePID)
			t.got[storeCPU] = float64(own.Microseconds()) / float64(t.Products)
			t.got[engineCPU] = float64((engine - before).Microseconds()) / float64(t.Products)
			return errors.Join(ownErr, err)
		}

		if err := afterLoad(store.Start, measureCPU, (*trial).measureMemory)(t, ctx); err != nil {
			return err
		}
		if texts, _ := provider.ReadAndResetRequestCounts(); dimensions > 0 && texts != t.Products {
			return fmt.Errorf("got %d texts embedded, want %d", texts, t.Products)
		}
		return nil
	}
}

// measureBulkAPIWithVectors sends prebuilt documents with vectors, 1,000 per request. To save
// memory, all requests have the same vectors.
func (t *trial) measureBulkAPIWithVectors(ctx context.Context) error {
	const (
		perRequest = 1000
		document   = `{"index":{"_id":"%d"}}` + "\n" + `{"id":%[1]d,"name":"Product number %[1]d","price":%d.99,"category":"Category %d",` +
			`"skus":["SKU-%[1]d","SKU-1%[1]d"],"embedding":%[4]s}` + "\n"
	)

	var vectors [perRequest][]byte
	for i := range vectors {
		vectors[i], _ = json.Marshal(devembed.FakeEmbedding("bench", fmt.Sprint(i), smallVectors)) // never fails for finite numbers
	}
	if err := t.CreateWithoutRefresh(ctx); err != nil {
		return err
	}

	requests := (t.Products + perRequest - 1) / perRequest
	seconds, err := t.timeBulkRequests(ctx, requests, "*", t.Products, func(n int) []byte {
		var body bytes.Buffer
		first := n * perRequest
		for id := first; id < min(first+perRequest, t.Products); id++ {
			fmt.Fprintf(&body, document, id, id%900, id%100, vectors[id-first])
		}
		return body.Bytes()
	})
	t.got[loadRate] = float64(t.Products) / seconds
	return err
}
