package e2e_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
)

// backfillChecker collects the messages of the backfills of the large table, whose rows are never
// deleted. A backfill must publish every row between its first sequence number and its sweep, even
// if faults interrupt it.
type backfillChecker struct {
	rows       int
	sent       []sentRow // backfill messages since the last audit
	sweeps     []kafkasync.Message
	verified   int
	violations []string
}

// sentRow is a row and the sequence number of a message about it.
type sentRow struct {
	id  int
	seq int64
}

func (c *backfillChecker) take(m *message) {
	id, err := strconv.Atoi(string(m.Key))
	if err != nil || id < 1 || id > c.rows {
		c.violations = append(c.violations, fmt.Sprintf("%s: a backfill published %q, which is no row",
			locationOf(m), m.Key))
		return
	}

	c.sent = append(c.sent, sentRow{id, m.Seq})
	if m.Sweep != 0 && !m.Routine { // a second sweep may follow the audit of its rows
		c.sweeps = append(c.sweeps, m.Message)
	}
}

// problems returns the violations since the last call. No backfill may be running.
func (c *backfillChecker) problems() []string {
	wrong := c.violations
	if len(c.sweeps) == 0 {
		wrong = append(wrong,
			fmt.Sprintf("a backfill has ended, and %d of its messages are in Kafka, but no sweep: LOST", len(c.sent)))
	}

	for _, sweep := range c.sweeps {
		seen := make([]bool, c.rows+1)
		left := c.rows
		for _, s := range c.sent {
			if sweep.Sweep < s.seq && s.seq < sweep.Seq && !seen[s.id] {
				seen[s.id] = true
				left--
			}
		}

		first := 1
		for first <= c.rows && seen[first] {
			first++
		}
		if left > 0 {
			wrong = append(wrong, fmt.Sprintf("a backfill from seq %d to %d passed over %d rows, the first %d: LOST",
				sweep.Sweep, sweep.Seq, left, first))
		}
	}

	c.verified += len(c.sweeps)
	c.sent, c.sweeps, c.violations = nil, nil, nil
	return wrong
}

// startBackfill starts a backfill of the large table. Its rate makes it last several seconds, so
// that faults interrupt it.
func (c *chaos) startBackfill() {
	c.t.Helper()
	out, errs, code := c.anyNode().command(c.t, "backfill", "start", chaosName, "--table",
		"*.big", "--rate", strconv.Itoa(c.backfills.rows/8))
	if code != 0 {
		c.t.Fatalf("starting a backfill: got exit status %d, want 0:\n%s%s", code, out, errs)
	}
}

// awaitBackfills waits until no backfill is running. An interrupted backfill resumes where it
// stopped, so faults add no work.
func (c *chaos) awaitBackfills() {
	c.t.Helper()
	eventually(c.t, 10*time.Minute, func() string {
		status, err := c.anyNode().fullStatus(c.t.Context())
		if err != nil {
			return err.Error()
		}

		for _, b := range status.Backfills {
			switch b.State {
			case "done":
			case "running":
				return fmt.Sprintf("a backfill is at %d of %d rows: %s", b.Rows, b.Total, b.Error)
			default:
				c.t.Fatalf("the backfill of %s is %s: %s", b.Table, b.State, b.Error)
			}
		}
		return ""
	})
}

// A checker that never finds anything would let every run pass.
func TestBackfillChecker_DetectsSkippedRows(t *testing.T) {
	msg := func(id string, seq, sweep int64) message {
		return message{
			Message: kafkasync.Message{Topic: "big", Key: []byte(id), Op: kafkasync.Refreshed, Seq: seq, Sweep: sweep},
		}
	}

	tests := []struct {
		name     string
		messages []message
		want     string
	}{
		{"all rows", []message{msg("1", 11, 0), msg("2", 12, 0), msg("3", 13, 0), msg("1", 14, 10)}, ""},
		{
			"a page came again",
			[]message{msg("1", 11, 0), msg("2", 12, 0), msg("2", 15, 0), msg("3", 16, 0), msg("1", 17, 10)},
			"",
		},
		{
			"a row is missing",
			[]message{msg("1", 11, 0), msg("3", 13, 0), msg("1", 14, 10)},
			"passed over 1 rows, the first 2: LOST",
		},
		{
			"a row came before it began",
			[]message{msg("2", 9, 0), msg("1", 11, 0), msg("3", 13, 0), msg("1", 14, 10)},
			"passed over 1 rows",
		},
		{"the sweep is missing", []message{msg("1", 11, 0), msg("2", 12, 0), msg("3", 13, 0)}, "no sweep: LOST"},
		{"a row that is none", []message{msg("4", 11, 0)}, "which is no row"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := &backfillChecker{rows: 3}
			for i := range tt.messages {
				f.take(&tt.messages[i])
			}

			got := strings.Join(f.problems(), "\n")
			if tt.want == "" && got != "" || !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q in it", got, tt.want)
			}
		})
	}
}
