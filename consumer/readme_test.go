package consumer_test

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/consumer"
)

// The README's consumer is the body of a function here, so that the compiler checks it.
func TestReadme_ConsumerCompiles(t *testing.T) {
	type Product struct{}
	var db struct {
		ProductsByID func(context.Context, []int64) (map[int64]Product, error)
	}
	var index struct {
		Put    func(context.Context, []consumer.Item[int64, Product]) error
		Remove func(context.Context, []consumer.Ref[int64]) error
		Clear  func(context.Context, int64) error
		Older  func(context.Context, int64) ([]int64, error)
	}

	_ = func(ctx context.Context, brokers []string) error {
		c, err := consumer.New(consumer.Config{Brokers: brokers, Topics: []string{"products"}, Name: "indexer"})
		if err != nil {
			return err
		}
		return c.Run(ctx, consumer.Sync[int64, Product]{
			Table: "public.products", Load: db.ProductsByID,
			Upsert: index.Put, Delete: index.Remove, Truncate: index.Clear, Stale: index.Older,
		})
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
