package main_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
)

type priced struct {
	Price int `json:"price"`
}

// runOnChange runs the consumer notifier until it has caught up, and returns its calls. It rejects
// the change to one price.
func runOnChange(t *testing.T, broker string, rejected int) (calls []string) {
	t.Helper()
	cfg := consumer.Config{Brokers: []string{broker}, Topics: []string{"products"}, Name: "notifier", DeadLetters: "dead"}
	cfg.Start = consumer.Earliest()
	cfg.Logger = slog.New(slog.DiscardHandler)
	c, err := consumer.New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(t.Context())
	go func() {
		defer stop()
		if err := consumer.Barrier(ctx, cfg); err != nil {
			t.Error(err)
		}
	}()

	err = c.Run(ctx, consumer.OnChange[int, priced]{
		Table: "public.products",
		Change: func(_ context.Context, c consumer.Change[int, priced]) error {
			if c.New.Price == rejected {
				return consumer.Rejected(c.Message, errors.New("the webhook refuses it"))
			}
			calls = append(calls, fmt.Sprint(c.New.Price))
			return nil
		},
		Gap: func(_ context.Context, g consumer.Gap) error {
			calls = append(calls, fmt.Sprint("gap of ", g.To-g.From))
			return nil
		},
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	return calls
}

func TestCommands_ServeOnChange(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "products", "dead"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	broker := cluster.ListenAddrs()[0]

	setPrices := func(prices ...int) {
		for _, price := range prices {
			m := consumertest.WithChanges(consumertest.Change("products", "public.products", 7), priced{price - 1}, priced{price})
			m.Pipeline, m.Seq, m.Committed = "shop", int64(price), messages()[0].Committed
			publish(t, broker, []kafkasync.Message{m})
		}
	}
	command := func(line string) string {
		got := runCommand(t.Context(), append(strings.Fields(line), "--brokers", broker)...)
		if got.exit != 0 {
			t.Fatalf("%s: got %+v, want success", line, got)
		}
		return got.stdout
	}
	wantCalls := func(after string, rejected int, want ...string) {
		if got := runOnChange(t, broker, rejected); !slices.Equal(got, want) {
			t.Fatalf("after %s: got the calls %q, want %q", after, got, want)
		}
	}

	setPrices(1, 2, 3)
	wantCalls("a rejection", 2, "1")

	story := command("consumer explain notifier public.products 7")
	if got := strings.Count(story, `changes {"price":[2,3]}`); got != 2 {
		t.Errorf("got\n%s\nwant the third change as a message and as a dead letter", story)
	}
	_, redrive, _ := strings.Cut(story, "To resend the row: kafkasync ")
	command(redrive)
	wantCalls("the printed redrive", 0, "2", "3")

	setPrices(4)
	wantCalls("another rejection", 4)
	command("dlq discard dead --key 7 --yes")

	setPrices(5, 6)
	command("consumer skip notifier --topic products --partition 0 --offset 6")
	wantCalls("a discard and a skip", 0, "gap of 1", "6")

	setPrices(7, 8)
	command("consumer reset notifier --to latest --yes")
	setPrices(9)
	wantCalls("a reset", 0, "gap of 2", "9")
}
