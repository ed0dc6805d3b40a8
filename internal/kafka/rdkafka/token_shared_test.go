package rdkafka

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// tokenHolder is a client that only remembers its token.
type tokenHolder struct{ token atomic.Value }

func (h *tokenHolder) SetOAuthBearerToken(token ck.OAuthBearerToken) error {
	h.token.Store(token.TokenValue)
	return nil
}

func (*tokenHolder) SetOAuthBearerTokenFailure(string) error { return nil }

func TestShareTokens_ReplacesRefusedTokenInAllClientsWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fetches atomic.Int32
		shared := ShareTokens(func(context.Context) (string, time.Time, error) {
			return fmt.Sprint("token", fetches.Add(1)), time.Now().Add(24 * time.Hour), nil
		})

		var refused, other tokenHolder
		renewer := startTokenRenewer(&refused, shared)
		defer renewer.stop()
		defer RenewTokens(&other, shared)()

		renewer.reportRefusal()
		wait.For(t.Context(), 2*minRefusalPause)
		if a, b := refused.token.Load(), other.token.Load(); a != "token2" || b != "token2" {
			t.Errorf("got %v and %v, want the second token in both clients", a, b)
		}

		for range 3600 {
			renewer.reportRefusal()
			wait.For(t.Context(), time.Second)
		}
		if got := fetches.Load(); got < 5 || got > 15 {
			t.Errorf("got %d tokens in an hour of refusals, want about a dozen", got)
		}
	})
}
