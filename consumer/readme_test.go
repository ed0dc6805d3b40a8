package consumer_test

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/opensearch"
)

// The README's consumer is the body of a function here, so that the compiler checks it.
func TestReadme_ConsumerCompiles(t *testing.T) {
	type Product struct{}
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

	withoutTabs := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(string(text), "\t", "")
	}
	_, code, _ := strings.Cut(withoutTabs("../README.md"), "```go\n")
	code, _, _ = strings.Cut(code, "```")
	if code == "" || !strings.Contains(withoutTabs("readme_test.go"), code) {
		t.Errorf("got this code in the README, want this test's code:\n%s", code)
	}
}
