package node

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

// The error of the wrapped function is what ends the run, so the wrapper must not wait for the run
// to end.
func TestSchemaReload_StopsWhenBackfillRunnerFails(t *testing.T) {
	router, err := route.New("shop", []route.Rule{
		{Match: "public.variants", Touches: []route.TouchRule{{Table: "public.products", Where: "id = $product_id"}}},
		{Match: "public.*"},
	}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancel(t.Context())
		defer end()
		broken := errors.New("broken")
		got := make(chan error, 1)
		fail := func(context.Context, *pipeline.BackfillPublisher) error { return broken }
		run := withPeriodicTableSchemaReload(fail, router, nil, slog.New(slog.DiscardHandler))

		go func() { got <- run(ctx, nil) }()
		synctest.Wait()
		select {
		case err := <-got:
			if !errors.Is(err, broken) {
				t.Errorf("got %v, want %v", err, broken)
			}
		default:
			t.Error("got a run that still blocks, want its error")
		}
	})
}
