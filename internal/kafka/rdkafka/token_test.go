package rdkafka_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// tokenLog records when a client got tokens and failures.
type tokenLog struct {
	began time.Time

	mu               sync.Mutex
	tokens, failures []time.Duration
}

func (l *tokenLog) SetOAuthBearerToken(ck.OAuthBearerToken) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tokens = append(l.tokens, time.Since(l.began))
	return nil
}

func (l *tokenLog) SetOAuthBearerTokenFailure(string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failures = append(l.failures, time.Since(l.began))
	return nil
}

func TestRenewTokens_RenewsAtHalfLifeAndRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &tokenLog{began: time.Now()}
		stop := rdkafka.RenewTokens(l, func(context.Context) (string, time.Time, error) {
			if since := time.Since(l.began); since >= 10*time.Minute && since < 11*time.Minute {
				return "", time.Time{}, errors.New("STS is down")
			}
			return "token", time.Now().Add(10 * time.Minute), nil
		})

		<-time.After(12 * time.Minute)
		stop()
		<-time.After(time.Hour)

		if len(l.tokens) != 3 || !slices.Equal(l.tokens[:2], []time.Duration{0, 5 * time.Minute}) ||
			l.tokens[2] > 11*time.Minute+10*time.Second {
			t.Errorf("got tokens at %v, want them at 0, at 5m, and within 10s after 11m", l.tokens)
		}
		if n := len(l.failures); n < 6 || n > 15 {
			t.Errorf("got failures at %v, want pauses that grow to 10s", l.failures)
		}
	})
}

// A closed client is freed memory.
func TestRenewTokens_IgnoresTokenAfterStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &tokenLog{}
		late := make(chan struct{})
		stop := rdkafka.RenewTokens(l, func(context.Context) (string, time.Time, error) {
			<-late
			return "token", time.Now().Add(time.Hour), nil
		})
		synctest.Wait()

		stop()
		close(late)
		synctest.Wait()

		if len(l.tokens)+len(l.failures) > 0 {
			t.Errorf("after stop: got tokens at %v and failures at %v, want none", l.tokens, l.failures)
		}
	})
}
