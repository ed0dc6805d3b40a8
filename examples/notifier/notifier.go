package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/consumer"
)

// order has the columns under the rule's track.
type order struct {
	State string `json:"state"`
}

// remember must be longer than the topic's retention, after which no change can arrive again.
const remember = 30 * 24 * time.Hour

// notifier returns the handler. Its only state is the ids of the changes that it has announced.
func notifier(webhook string, announced *redis.Client, log *slog.Logger) consumer.Handler {
	return consumer.OnChange[int64, order]{
		Table: "public.orders",

		Change: func(ctx context.Context, c consumer.Change[int64, order]) error {
			if c.New.State != "shipped" {
				return nil
			}
			if n, err := announced.Exists(ctx, c.ID).Result(); err != nil || n > 0 {
				return err
			}

			// A crash after this call repeats it, which the receiver can tell by the id.
			if err := post(webhook, url.Values{"id": {c.ID}, "order": {fmt.Sprint(c.RowID)}}); err != nil {
				return err
			}
			return announced.Set(ctx, c.ID, "", remember).Err()
		},
		Gap: func(ctx context.Context, g consumer.Gap) error {
			log.WarnContext(ctx, "orders may have shipped without a call of the webhook", "cause", g.Cause)
			return nil
		},
	}
}

func post(webhook string, form url.Values) error {
	client := http.Client{Timeout: 10 * time.Second}
	response, err := client.PostForm(webhook, form) //nolint:noctx // a shutdown lets the call finish
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // it is not read

	if response.StatusCode/100 != 2 {
		return fmt.Errorf("the webhook has answered %s", response.Status)
	}
	return nil
}
