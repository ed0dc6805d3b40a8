package compare

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// minDrawPause keeps a table that is emptied all the time from being scanned all the time.
const minDrawPause = time.Minute

// draw is a scan of the table's keys for a new sample. After an error, it resumes at its cursor.
type draw struct {
	scan    *scan // nil between two draws
	endedAt time.Time
}

// DrawIfNeeded draws the sample from the query if writes alone have not supplied it, as after an
// upgrade or a mass delete. The draw is paced like a requested pass, and spot checks begin with
// what it has found so far.
func (c *SpotChecker) DrawIfNeeded(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if !c.applies(answer, known) || time.Since(c.draw.endedAt) < minDrawPause {
		return nil
	}

	if sample := c.cfg.Sample.snapshot(); c.draw.scan == nil && !sample.NeedsDraw() {
		return nil
	}

	err := runScan(ctx, c.cfg.Leader, c.drawAllPages, func() bool { return !c.stillApplies() })
	if err != nil && !errors.Is(err, errScanSuperseded) {
		return fmt.Errorf("drawing a sample of the documents: %w", err)
	}
	return nil
}

func (c *SpotChecker) drawAllPages(ctx context.Context) error {
	if c.draw.scan == nil {
		c.draw.scan = &scan{cfg: c.cfg, pacer: func() *pacer { return c.cfg.Pacers.store }}
		c.draw.scan.replica.mayWait = func() bool { return false }
	}

	for s := c.draw.scan; !s.at.Walked; {
		keys, next, err := s.readKeys(ctx, s.at.Cursor)
		if err != nil {
			return err
		}

		if err := c.drawFrom(ctx, keys); err != nil {
			return err
		}
		s.at.Cursor = next
		s.at.Walked = next == ""

		if !c.hasBegunDraw.Swap(true) {
			c.cfg.Wake() // a 'store wait' may be waiting for a sample
		}
	}

	c.cfg.Sample.MarkDrawn()
	c.draw = draw{endedAt: time.Now()}
	return c.cfg.Sample.Save(ctx)
}

// drawFrom offers a page of keys to the sample. Each loaded batch lowers the sample's limit, so it
// needs further batches only if the query filters most rows out.
func (c *SpotChecker) drawFrom(ctx context.Context, keys []string) error {
	for size := 2 * record.SampleSize; ; size = write.MaxKeys {
		keys = c.cfg.Sample.candidates(keys)
		if len(keys) == 0 {
			return nil
		}

		batch := keys[:min(len(keys), size)]
		keys = keys[len(batch):]

		var pairs map[string]comparison
		err := c.draw.scan.queryPreferringReplica(ctx, func(ctx context.Context, from *write.Loader) (_ int, err error) {
			pairs, err = loadExpectedHashes(ctx, from, batch)
			return len(batch), err
		})
		if err != nil {
			return err
		}

		if err := c.offerDrawn(ctx, pairs); err != nil {
			return err
		}
	}
}

// offerDrawn samples the documents that the query has returned. While the target may rightly lack
// some, such as those that await a pass, it samples only those that the target has.
func (c *SpotChecker) offerDrawn(ctx context.Context, pairs map[string]comparison) error {
	answer := c.cfg.Leader.CachedState()
	known := answer.StateOf(c.cfg.Generation)

	if !answer.Record.IsSettled() || known.Passes.ReasonForRequested() != "" {
		if err := c.draw.scan.readTargetHashes(ctx, pairs); err != nil {
			return err
		}

		c.cfg.Sample.recordComparisons(pairs)
		return nil
	}

	rejected := known.Rejections()
	for id, pair := range pairs {
		if _, isRejected := rejected[id]; pair.want.isDocument() && !isRejected {
			c.cfg.Sample.set(id, true)
		}
	}
	return nil
}
