package delayer

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/sink"
)

func TestRun_CountsRefusedMessagesAsLostAndSendsTheOthers(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		w.topic("orders", 1, delay)
		w.send("products", 1, 3, delay)
		w.send("orders", 1, 4, delay)

		n := w.node(nil)
		refused := error(&sink.RefusedError{Topic: "products", Err: errors.New("message too large")})
		n.point = func(name string) (err error) {
			if name == "Publish, before" {
				err, refused = refused, nil
			}
			return err
		}

		r := n.run(delay)
		if err := <-r.done; !errors.As(err, new(*sink.RefusedError)) {
			t.Fatalf("got %v, want the refusal", err)
		}

		ctx, end := context.WithCancel(t.Context())
		r.end = end
		go func() { r.done <- r.Run(ctx) }()
		w.sleep(time.Minute)
		r.stop()

		if lost, sent := r.counts("products").Lost, r.counts("orders").Resent; lost != 3 || sent != 4 {
			t.Errorf("got %d lost and %d sent, want the 3 refused messages lost, and the 4 others sent", lost, sent)
		}
	})
}
