package main_test

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
)

// consumeAll runs the consumer indexer until it has caught up. It rejects row 13.
func consumeAll(t *testing.T, broker string) {
	t.Helper()
	cfg := consumer.Config{Brokers: []string{broker}, Topics: []string{"products"}, Name: "indexer", DeadLetters: "dead"}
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

	err = c.Run(ctx, consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		if at := slices.IndexFunc(batch, func(m kafkasync.Message) bool { return string(m.Key) == "13" }); at >= 0 {
			return consumer.Rejected(batch[at], errors.New("the price is negative"))
		}
		return nil
	}))
	if !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
}

func TestConsumerExplain_TellsWhatHappenedToRow(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(2, "products", "dead"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	broker := cluster.ListenAddrs()[0]

	var seq int64
	change := func(id int, addressee string) kafkasync.Message {
		seq++
		m := consumertest.Change("products", "public.products", id)
		m.Pipeline, m.Seq, m.For, m.Committed = "shop", seq, addressee, messages()[0].Committed
		return m
	}
	truncate := change(0, "")
	truncate.Op, truncate.Key, truncate.Table = kafkasync.Truncated, nil, "public.offers"

	publish(t, broker, []kafkasync.Message{truncate, change(1, ""), change(2, ""), change(13, "")})
	consumeAll(t, broker)
	publish(t, broker, []kafkasync.Message{change(2, ""), change(1, "cache")})

	for args, want := range map[string][]string{
		"public.products 1":  {"passed", "has passed every message", "start shop --table public.products --id 1 --for indexer"},
		"public.products 2":  {"passed", "pending", "has yet to pass 1 message.", ""},
		"public.products 13": {"the price is negative", "has failed on this row", ""},
		"public.products 4":  {"The row has no message", ""},
		"public.offers 4":    {"truncated", "has passed every message", ""},
		"public.prodcts 1":   {"did you mean public.products?", ""},
	} {
		got := runCommand(t.Context(), append([]string{"consumer", "explain", "indexer", "--brokers", broker}, strings.Fields(args)...)...)
		lines := slices.DeleteFunc(strings.Split(got.stdout, "\n"), func(line string) bool { return line == "" })
		if strings.HasSuffix(args, "13") {
			lines = lines[min(1, len(lines)):]
		}
		if got.exit != 0 || !slices.EqualFunc(lines, want, strings.Contains) {
			t.Errorf("%s: got %+v, want lines with %q", args, got, want)
		}
	}

	got := runCommand(t.Context(), "consumer", "explain", "indexer", "public.products", "13", "--json", "--brokers", broker)
	var story struct {
		Messages    []struct{ Passed bool }
		DeadLetters []struct{ Key string } `json:"dead_letters"`
	}
	if err := json.Unmarshal([]byte(got.stdout), &story); err != nil || len(story.Messages) != 1 || len(story.DeadLetters) != 1 {
		t.Errorf("got %+v (%v), want one message and one dead letter", got, err)
	}

	for _, args := range []string{
		"explain indexr public.products 1",
		"explain indexr public.products 1 --topic products",
		"reset indexr --topic products --to earliest --yes",
	} {
		got := runCommand(t.Context(), append(strings.Fields("consumer "+args), "--brokers", broker)...)
		if got.exit != 1 || !strings.Contains(got.stderr, "indexr") {
			t.Errorf("%s: got %+v, want the name refused", args, got)
		}
	}
}
