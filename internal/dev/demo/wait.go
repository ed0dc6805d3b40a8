package demo

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// stallTimeout is how long the demo waits without any progress before it gives up.
const stallTimeout = 30 * time.Second

// requestTimeout is how long the demo waits for a node's response.
const requestTimeout = 2 * time.Second

// errMissing skips the remaining steps of the demo. The final summary is still printed, and shows
// which messages are missing.
var errMissing = errors.New("some Kafka messages did not arrive")

// sendJSONRequest sends a request with a JSON body, and decodes the result into response unless
// that is nil.
func sendJSONRequest(ctx context.Context, method, url string, body io.Reader, response any) (err error) {
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, resp.Body.Close()) }()

	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: unexpected HTTP status %s", method, url, resp.Status)
	}
	if response == nil {
		return nil
	}
	return json.NewDecoder(resp.Body).Decode(response)
}

// pollUntil calls ask until it reports done. It returns false if the progress value from ask stays
// the same for stallTimeout.
func pollUntil(ctx context.Context, ask func() (done bool, progress int)) (bool, error) {
	return pollUntilDoneOrStalled(ctx, stallTimeout, 2*time.Millisecond, ask)
}

// pollUntilDoneOrStalled is pollUntil with a custom timeout and poll interval.
func pollUntilDoneOrStalled(ctx context.Context, timeout, every time.Duration, ask func() (done bool, progress int)) (bool, error) {
	tick := time.NewTicker(every)
	defer tick.Stop()

	last := 0
	moved := time.Now()
	for {
		done, progress := ask()
		if done {
			return true, nil
		}

		if progress != last {
			last = progress
			moved = time.Now()
		} else if time.Since(moved) > timeout {
			return false, nil
		}

		select {
		case <-ctx.Done():
			return false, context.Cause(ctx)
		case <-tick.C:
		}
	}
}

// awaitDelayMessages waits until the newest message of every row has arrived a second time, as a
// delay message.
func (d *demo) awaitDelayMessages(ctx context.Context) error {
	ok, err := pollUntil(ctx, func() (bool, int) {
		_, behind := d.received.delayCounts()
		d.screen.printWaiting("the delay messages of %s more rows", human.WithCommas(behind))
		return behind == 0, behind
	})
	if err != nil {
		return fmt.Errorf("waiting for the delay messages: %w", err)
	}

	if !ok {
		delayMessages, behind := d.received.delayCounts()
		d.screen.printLine("  %s delay messages arrived, and %s rows still lack their delay message; nothing has arrived for %s",
			human.WithCommas(delayMessages), human.WithCommas(behind), stallTimeout)
		return errMissing
	}
	return nil
}

// awaitMessagesForChangedRows waits until messages have arrived for as many distinct rows as the
// statement c changed. It only counts them; printSummary later checks that they are the right rows.
func (d *demo) awaitMessagesForChangedRows(ctx context.Context, c *change) error {
	ok, err := pollUntil(ctx, func() (bool, int) {
		n := d.received.countArrivedRows(c)
		d.screen.printWaiting("the changed rows to reach Kafka: %s of %s", human.WithCommas(n), human.WithCommas(len(c.rows)))
		return n >= len(c.rows), d.received.messageCount()
	})
	if err != nil {
		return fmt.Errorf("waiting for the messages: %w", err)
	}

	if !ok {
		d.screen.printLine("  %s of %s rows arrived, then nothing arrived for %s",
			human.WithCommas(d.received.countArrivedRows(c)), human.WithCommas(len(c.rows)), stallTimeout)
		return errMissing
	}
	return nil
}

// awaitCheckpointCaughtUp waits until kafkasync's saved log position is past every message that the
// demo's consumer has received. On Postgres, it checks the replication slot's confirmed position.
// On MySQL and MariaDB, it checks the pipeline's checkpoint.
func (d *demo) awaitCheckpointCaughtUp(ctx context.Context) error {
	var failed error
	ok, err := pollUntil(ctx, func() (bool, int) {
		d.screen.printWaiting("the nodes to save a checkpoint")
		response, ok := d.stack.status(ctx)
		if !ok {
			return false, d.received.messageCount()
		}

		at, err := d.stack.db.publishedPosition(ctx, response.Pipelines[0].Position)
		if err != nil {
			failed = err
			return true, 0
		}

		n := d.received.messageCount()
		return at > d.received.latestPosition(), n
	})

	if err := cmp.Or(err, failed); err != nil {
		return fmt.Errorf("waiting for a checkpoint that includes the last change: %w", err)
	}
	if !ok {
		return fmt.Errorf("timed out after %s waiting for the nodes to save a checkpoint that includes the last change", stallTimeout)
	}
	return nil
}
