package consumer_test

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/opensearch"
)

// The README's consumers are the bodies of functions here, so that the compiler checks them.
func TestReadme_ConsumerCompiles(t *testing.T) {
	type Product struct{ Slug string }
	var db struct {
		ProductsByID func(context.Context, []int64) (map[int64]Product, error)
	}

	_ = func(ctx context.Context, brokers []string) error {
		index, err := opensearch.New[int64, Product](opensearch.Config{URL: "http://127.0.0.1:9200", Index: "products"})
		if err != nil {
			return err
		}
		c, err := consumer.New(consumer.Config{Brokers: brokers, Topics: []string{"products"}, Name: "indexer", DeadLetters: "indexer-dead"})
		if err != nil {
			return err
		}
		return c.Run(ctx, index.Sync("public.products", db.ProductsByID))
	}

	var cache struct {
		Delete func(context.Context, ...string) error
		Clear  func(context.Context) error
	}

	_ = func(ctx context.Context, c *consumer.Consumer) error {
		return c.Run(ctx, consumer.OnChange[int64, Product]{
			Table: "public.products",
			Change: func(ctx context.Context, change consumer.Change[int64, Product]) error {
				return cache.Delete(ctx, change.Old.Slug, change.New.Slug)
			},
			Gap:     func(ctx context.Context, _ consumer.Gap) error { return cache.Clear(ctx) }, // changes were missed
			Delayed: true,
		})
	}

	withoutTabs := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(string(text), "\t", "")
	}

	blocks := strings.Split(withoutTabs("../README.md"), "```go\n")[1:]
	if len(blocks) != 2 {
		t.Errorf("got %d consumers in the README, want 2", len(blocks))
	}
	for _, block := range blocks {
		if code, _, _ := strings.Cut(block, "```"); !strings.Contains(withoutTabs("readme_test.go"), code) {
			t.Errorf("got this code in the README, want this test's code:\n%s", code)
		}
	}
}
