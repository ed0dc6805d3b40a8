package redis

import (
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

func TestClient_RunsCommandOnceIfConnectionHasExpired(t *testing.T) {
	tier.Set(t, tier.Integration)
	var epochs redial.Epoch
	client := newClient(&goredis.Options{Addr: devtest.Redis(t).Addr(), MaxRetries: -1, Protocol: 2}, &epochs)
	key := devtest.Topic(t)
	defer func() { _ = client.Close() }()

	for want := int64(2); want <= 6; want += 2 {
		before := client.ClientID(t.Context()).Val()
		epochs.Reconnect()

		single := client.Incr(t.Context(), key)
		pipe := client.Pipeline()
		count := pipe.Incr(t.Context(), key)
		id := pipe.ClientID(t.Context())
		epochs.Reconnect()
		_, err := pipe.Exec(t.Context())
		if err != nil || single.Err() != nil || count.Err() != nil || count.Val() != want || id.Val() < before+2 {
			t.Fatalf("got %v, %v, %v and %v after client %d, want %d over two new connections",
				err, single, count, id, before, want)
		}
	}
}
