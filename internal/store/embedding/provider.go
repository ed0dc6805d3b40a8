package embedding

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// maxAttempts is how many times a single text must fail with status 500, while the known-good Probe
// text succeeds, before the text counts as rejected.
const maxAttempts = 3

var (
	errSendDeadline = errors.New("the request was not sent before its deadline")
	errOverQuota    = errors.New("the request may exceed the provider's quota")
)

// provider embeds texts with one model, within the configured rate and concurrency limits.
type provider struct {
	client *client
	limits rateLimiter
	size   sizeLimit
	model  string // see record.Embed.Model
	counts *counts

	// slots is a semaphore for the requests in flight, and smallWriteSlot is an extra slot for
	// small writes.
	slots, smallWriteSlot chan struct{}
	// batchSize is halved after a failure, because a slow server may need smaller requests.
	batchSize  *pace.Size
	dimensions atomic.Int64 // 0 until they are known
	firstProbe atomic.Pointer[[]byte]
	lastProbe  atomic.Pointer[[]float32]
}

func newProvider(cfg Config, counts *counts) (*provider, error) {
	c, err := newClient(cfg)
	if err != nil {
		return nil, err
	}

	p := &provider{
		client:         c,
		limits:         rateLimiter{cfg: cfg},
		model:          cfg.ReplicatedSettings().Model,
		counts:         counts,
		slots:          make(chan struct{}, cmp.Or(cfg.Concurrency, DefaultConcurrency)),
		smallWriteSlot: make(chan struct{}, 1),
	}
	p.batchSize = pace.NewSize(p.maxBatchSize())
	p.dimensions.Store(int64(cfg.Dimensions))
	return p, nil
}

// maxBatchSize returns how many document texts fit into one request. That is one less than the
// configured batch size, because every request also has a fixed text (Probe) that identifies the
// model.
func (p *provider) maxBatchSize() int {
	return max(cmp.Or(p.client.cfg.BatchSize, DefaultBatchSize)-1, 1)
}

// writeContext holds the state that is common to all requests of one EmbedAndWrite call.
type writeContext struct {
	leader       target.Leader
	isSmallWrite bool      // the write is small, and has priority over large writes
	deadline     time.Time // no request starts later
}

// embed asks the provider for the vectors of texts, and stores each outcome in its text. It splits
// the texts into requests that stay within the batch size and the token limit per request.
func (p *provider) embed(ctx context.Context, c writeContext, texts []*text) {
	for len(texts) > 0 {
		n := 1
		tokens := EstimateTokens(texts[0].content)
		learned := p.size.current()
		limit := min(p.limits.tokenLimitPerRequest(c.leader), learned.tokens)
		for ; n < min(len(texts), p.batchSize.Get(), int(learned.texts)); n++ {
			tokens += EstimateTokens(texts[n].content)
			if tokens > limit {
				break
			}
		}

		p.embedBatch(ctx, c, texts[:n])
		texts = texts[n:]
	}
}

// embedBatch sends texts in one request. If the request fails, one of the texts may be the cause,
// so embedBatch sends the known-good Probe text alone. If that succeeds, it bisects the batch to
// find the text that the provider rejects. If there is none, the request was too large.
func (p *provider) embedBatch(ctx context.Context, c writeContext, texts []*text) {
	for attempt := 1; ; attempt++ {
		err := p.sendWithinLimits(ctx, c, texts)
		if err == nil {
			p.limits.resetBackoff()
			p.size.recordAccepted(sizeOf(texts))
			p.batchSize.Grow(len(texts))
			return
		}

		outage := err
		if mayBeCausedByInputText(err) {
			outage = p.sendWithinLimits(ctx, c, nil)
		}

		switch status, _ := httpStatusOf(err); {
		case errors.Is(outage, errSendDeadline) || ctx.Err() != nil:
		case errors.Is(err, errOverQuota):
			p.embed(ctx, c, texts)
		case outage != nil:
			p.recordOutage(outage)
			if status == 0 {
				p.batchSize.Shrink(len(texts))
			}
		case len(texts) > 1:
			p.embed(ctx, c, texts[:len(texts)/2])
			p.embed(ctx, c, texts[len(texts)/2:])
			// Status 500 is too often transient to reveal a limit.
			if status != http.StatusInternalServerError && !slices.ContainsFunc(texts, func(t *text) bool { return t.values == nil }) {
				p.size.recordTooLarge(sizeOf(texts))
			}
		case status == http.StatusInternalServerError && attempt < maxAttempts:
			continue
		default:
			texts[0].rejection = fmt.Errorf("the embedding provider refuses the text for %s: %w", p.client.cfg.To, err)
		}
		return
	}
}

// recordOutage marks the provider as unavailable, and delays the next request to it.
func (p *provider) recordOutage(err error) {
	_, retryAfter := httpStatusOf(err)
	p.limits.delayRequests(retryAfter)
	p.limits.setOutage(p.client.explainRequestError(err))
}

// sendWithinLimits sends the texts to the embedding API as soon as the concurrency limit and the
// rate limit allow. After HTTP status 429, it retries the request until the write's deadline.
func (p *provider) sendWithinLimits(ctx context.Context, c writeContext, texts []*text) error {
	size := sizeOf(texts)
	tokens := EstimateTokens(Probe) + size.tokens

	var reserved chan struct{}
	if c.isSmallWrite { // so that it does not wait behind bulk writes
		reserved = p.smallWriteSlot
	}
	release, err := wait.Acquire(ctx, p.slots, reserved)
	if err != nil {
		return errSendDeadline
	}
	defer release()

	for attempt := 1; p.limits.awaitRateLimit(ctx, c.leader, tokens, c.isSmallWrite, c.deadline); attempt++ {
		err := p.send(ctx, c.leader, texts, tokens)
		status, retryAfter := httpStatusOf(err)
		if status != http.StatusTooManyRequests {
			return err
		}

		if p.limits.delayRequests(retryAfter).After(c.deadline) {
			p.size.recordOverQuota(size)
			return err
		}
		if attempt > 1 && p.size.recordOverQuota(size) {
			return errOverQuota
		}
	}
	return errSendDeadline
}

// send makes one request. estimate is the number of tokens that the caller has already counted
// against the limits.
func (p *provider) send(ctx context.Context, leader target.Leader, texts []*text, estimate int64) error {
	input := append(make([]string, 0, len(texts)+1), Probe)
	for _, t := range texts {
		input = append(input, t.content)
	}

	vectors, tokens, err := p.client.embed(ctx, input)
	if status, _ := httpStatusOf(err); status != 0 { // without a response, tokens may be billed
		p.limits.adjustTokenUsage(leader, -estimate)
	}
	if err != nil {
		return err
	}

	tokens = cmp.Or(tokens, estimate)
	p.limits.adjustTokenUsage(leader, tokens-estimate)
	p.counts.tokens.Add(uint64(tokens))

	if err := p.checkModelUnchanged(ctx, leader, vectors[0], len(texts) > 0); err != nil {
		return err
	}
	p.dimensions.Store(int64(len(vectors[0])))
	p.lastProbe.Store(new(vectors[0]))

	for i, t := range texts {
		if vectors[i+1] == nil {
			t.rejection = fmt.Errorf("embedding the text for %s: %w", p.client.cfg.To, errInvalidVector)
			continue
		}
		t.values = encodeVector(vectors[i+1])
		if t.wasCut {
			p.counts.cut.Add(1)
		}
	}
	p.counts.embedded.Add(uint64(len(texts)))
	return nil
}

// checkAvailability returns why the provider is unavailable, or nil. During an outage, it
// periodically sends a test request with the Probe text, and a success ends the outage. It also
// saves the token usage in Raft.
func (p *provider) checkAvailability(ctx context.Context, leader target.Leader) error {
	if p.limits.isOutageProbeDue() {
		if err := p.send(ctx, leader, nil, 0); err != nil {
			p.recordOutage(err)
		} else {
			p.limits.setOutage(nil)
		}
	}
	return cmp.Or(p.limits.reportSpentTokens(ctx, leader), p.limits.whyCannotEmbed(leader))
}
