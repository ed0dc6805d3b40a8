package embedding

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	// requestsPerMinute is how many requests of the maximum size fit into the tokens_per_minute
	// limit. With a limit of 100,000 tokens, for example, one request may have 5,000 tokens.
	requestsPerMinute = 20
	// smallWriteHeadStart lets a write of only a few documents pass the rate limiter this much
	// earlier than a bulk write. It is twice the delay that one full-size request causes, so a
	// small write never waits behind bulk writes.
	smallWriteHeadStart = 2 * time.Minute / requestsPerMinute
	// maxRequestTokens is a third of OpenAI's limit, because tokens are only estimated.
	maxRequestTokens = 100_000
	maxBackoff       = 30 * time.Second
)

// EstimateTokens returns about how many tokens a text has, if it is English.
func EstimateTokens(text string) int64 { return int64(len(text)+3) / 4 }

// rateLimiter decides when this process may send a request to a provider.
type rateLimiter struct {
	cfg Config

	mu          sync.Mutex
	tokens      pace.Account
	unreported  int64     // tokens that record.Embedding.Spent does not include yet
	pausedUntil time.Time // no request starts earlier
	failures    int       // consecutive ones
	outage      error     // if set, only the probe is sent, until it succeeds
}

// tokenRateForThisProcess returns this process's share of the `tokens_per_minute` limit, or 0 if
// there is no limit.
func (l *rateLimiter) tokenRateForThisProcess(leader target.Leader) float64 {
	return float64(l.cfg.TokensPerMinute) / float64(max(leader.CachedState().Processes, 1))
}

// tokenLimitPerRequest returns how many tokens one request may have.
func (l *rateLimiter) tokenLimitPerRequest(leader target.Leader) int64 {
	tokens := int64(maxRequestTokens)
	for _, limit := range []float64{l.tokenRateForThisProcess(leader), float64(l.cfg.TokensPerDay)} {
		if limit > 0 {
			tokens = min(tokens, int64(limit/requestsPerMinute))
		}
	}
	return tokens
}

// awaitRateLimit waits until the rate limit allows a request, and counts its tokens as used. It
// returns false if the provider is unavailable, or if the wait would pass the deadline.
func (l *rateLimiter) awaitRateLimit(ctx context.Context, leader target.Leader, tokens int64, isSmallWrite bool, deadline time.Time) bool {
	var burst time.Duration
	if isSmallWrite {
		burst = smallWriteHeadStart
	}

	for {
		l.mu.Lock()
		now := time.Now()
		turn := now.Add(l.tokens.Pause(burst))
		turn = timex.Later(turn, l.pausedUntil)
		refused := l.whyCannotEmbedLocked(leader) != nil || turn.After(deadline) || now.After(deadline)
		admitted := !refused && !turn.After(now)
		if admitted {
			l.adjustTokenUsageLocked(leader, tokens)
		}
		l.mu.Unlock()

		if refused || admitted || !wait.For(ctx, turn.Sub(now)) {
			return admitted
		}
	}
}

// adjustTokenUsage adds tokens to the usage, to correct the estimate made before a request; tokens
// may be negative.
func (l *rateLimiter) adjustTokenUsage(leader target.Leader, tokens int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.adjustTokenUsageLocked(leader, tokens)
}

func (l *rateLimiter) adjustTokenUsageLocked(leader target.Leader, tokens int64) {
	l.unreported += tokens
	l.tokens.Charge(pace.AtRate(int(tokens), l.tokenRateForThisProcess(leader)/time.Minute.Seconds()))
}

// reportSpentTokens stores the spent tokens in Raft, so that the daily limit covers all processes
// and survives a restart.
func (l *rateLimiter) reportSpentTokens(ctx context.Context, leader target.Leader) error {
	l.mu.Lock()
	tokens := l.unreported
	l.mu.Unlock()
	if tokens == 0 || l.cfg.TokensPerDay == 0 {
		return nil
	}

	if err := leader.Send(ctx, record.Event{Embedding: &record.Embedding{Spent: map[string]int64{l.cfg.To: tokens}}}); err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.unreported -= tokens
	return nil
}

// whyCannotEmbed returns why no text can be embedded now, or nil.
func (l *rateLimiter) whyCannotEmbed(leader target.Leader) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.whyCannotEmbedLocked(leader)
}

func (l *rateLimiter) whyCannotEmbedLocked(leader target.Leader) error {
	answer := leader.CachedState()
	spent := l.unreported
	if state := &answer.Record.Embedding; state.Day == record.FormatUTCDate(answer.Now) {
		spent += state.Spent[l.cfg.To]
	}
	if l.outage != nil || l.cfg.TokensPerDay == 0 || spent < int64(l.cfg.TokensPerDay) {
		return l.outage
	}

	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the field %s has used its daily limit of %s tokens", l.cfg.To, human.WithCommas(l.cfg.TokensPerDay)),
		Risk:  "new and changed texts wait for their vectors; deletes and other fields still arrive",
		Fix:   "wait until 00:00 UTC; or raise tokens_per_day under embed, and run 'kafkasync reload'",
	}
}

// delayRequests delays all requests after a failure, and returns the end of the delay.
func (l *rateLimiter) delayRequests(retryAfter time.Duration) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	if !now.Before(l.pausedUntil) { // concurrent requests count as one failure
		l.failures++
	}

	if retryAfter <= 0 {
		retryAfter = wait.Backoff(l.failures, time.Second, maxBackoff)
	}
	l.pausedUntil = timex.Later(l.pausedUntil, now.Add(retryAfter))
	return l.pausedUntil
}

func (l *rateLimiter) resetBackoff() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failures = 0
}

// setOutage marks the provider as unavailable because of err, which stops all requests except the
// periodic test request. A nil err marks the provider as available again.
func (l *rateLimiter) setOutage(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.outage = err
}

func (l *rateLimiter) isOutageProbeDue() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.outage != nil && !time.Now().Before(l.pausedUntil)
}
