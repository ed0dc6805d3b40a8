package check

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

// applicationPrefix begins the application_name of every kafkasync connection.
const applicationPrefix = "kafkasync"

// checkSlotOwner predicts whether the pipeline will take the existing slot. A slot that it will
// refuse counts as missing for the other checks. Only a node knows which slot the pipeline has
// claimed; without one, the caller has to look at data_dir.
func checkSlotOwner(ctx context.Context, c *checker) {
	var at source.Position
	known := c.opts.Checkpoint != nil && c.opts.ClaimedSlot != nil
	if c.opts.Checkpoint != nil {
		var err error
		at, err = c.opts.Checkpoint(ctx)
		known = known && err == nil // P18 reports the error
	}

	if at == "" && c.own.IsMadeForUsByPatroni(&c.server, c.slot, c.pub != nil) {
		c.adoptsSlot = true
		c.Okf(finding.PatroniSlot, "slot %s was created by Patroni, and the first start adopts it", c.slot.Name)
		return
	}
	if !known {
		return
	}

	switch claimed := *c.opts.ClaimedSlot; {
	case claimed == c.slot.Name:
	case at == "":
		c.slotConflict = slot.ForeignFault(c.slot, "")
		c.slot = nil
	case claimed != "": // an absent claim means unknown
		c.slotConflict = slot.ForeignFault(c.slot, claimed)
		c.slot = nil
	}
}

// checkSlot checks the slot if it exists. A missing slot is not an error, because the first start
// creates it.
func checkSlot(c *checker) {
	s := c.slot
	switch {
	case c.reportFaultIfAny(finding.SlotOwner, c.slotConflict):
		return
	case s == nil:
		c.Okf(finding.SlotOwner, "slot %s will be created", c.own.Name)
		return
	}

	c.reportFaultIfAny(finding.SlotOwner, s.RequireTwoPhaseDisabled())
	c.Okf(finding.SlotOwner,
		"slot %s is compatible with this pipeline (plugin pgoutput, database %s)", s.Name, s.Database)

	if !c.failed(finding.SlotHealth, s.RequireNotInvalidated()) {
		checkWALHeadroom(c)
	}
	c.Okf(finding.SlotHealth, "slot %s is healthy, %s behind", s.Name, slot.FormatBytes(s.Retained))

	switch {
	case s.ActivePID == 0:
		c.Okf(finding.SlotReader, "slot %s is inactive", s.Name)
	case strings.HasPrefix(s.Application, applicationPrefix):
		// The slot's reader is a running kafkasync node, or a stale connection that the pipeline
		// terminates when it next starts.
		c.Okf(finding.SlotReader, "slot %s is read by %s", s.Name, s.Application)
	default:
		c.reportFaultIfAny(finding.SlotReader, s.InUseFault(""))
	}
}

// checkWALHeadroom warns if the server will soon drop WAL that the slot needs.
func checkWALHeadroom(c *checker) {
	s := c.slot
	raise := func(megabytes int) string {
		return c.adviseWALRetention(megabytes, "then let kafkasync catch up")
	}

	switch slot.RiskOf(s, int64(c.server.SlotKeepMB)<<20) {
	case slot.Unreserved:
		c.Warnf(finding.SlotHealth, "the slot's WAL is removed at the server's next checkpoint, and those changes are lost",
			raise(max(2*c.server.SlotKeepMB, int(4*s.Retained>>20), minSlotKeepMB)),
			"slot %s is %s behind, which exceeds max_slot_wal_keep_size", s.Name, slot.FormatBytes(s.Retained))
	case slot.LowHeadroom:
		left := slot.FormatBytes(s.SafeWALSize)
		if d := s.TimeToInvalidation(time.Now()); d > 0 {
			left += fmt.Sprintf(" (in about %s, at the average WAL rate since the slot became inactive)", d)
		}
		c.Warnf(finding.WALRetention, "once the slot is invalidated, its unread changes are lost and recorded as a gap",
			raise(4*c.server.SlotKeepMB),
			"slot %s is %s behind, and will be invalidated if the lag grows by another %s", s.Name, slot.FormatBytes(s.Retained), left)
	case slot.NoDanger, slot.Pinned, slot.Extended: // no WAL is lost in these states
	}
}

const (
	// checkpointWait is how long to wait for a Raft follower to learn the leader's latest
	// checkpoint. Only the pauses between polls count.
	checkpointWait         = 2*time.Second + wait.MaxStall
	checkpointPollInterval = 200 * time.Millisecond
)

// checkPipelineCanResume checks that streaming can resume at the checkpoint. It expects the slot's
// position <= the checkpoint <= the end of the WAL. The three are read in that order, because a
// running node may advance them during the check.
func checkPipelineCanResume(ctx context.Context, c *checker) {
	if c.opts.Checkpoint == nil || c.serverPosition.System == "" {
		// If the server could not be identified, the connection check (P04) has reported why.
		if c.slot != nil {
			c.Okf(finding.SlotPosition,
				"the slot was not compared with the checkpoint: the checkpoint is available only from a running node")
		}
		return
	}

	at, ok := c.fetchCheckpoint(ctx)
	if !ok || c.slotConflict != nil {
		return
	}

	var err error
	if c.slot == nil {
		err = c.own.MissingFault(ctx, c.conn, at, "")
	} else {
		for range checkpointWait / checkpointPollInterval {
			if c.slot.ConfirmedFlush <= at.LSN || !wait.For(ctx, checkpointPollInterval) {
				break
			}
			if at, ok = c.fetchCheckpoint(ctx); !ok {
				return
			}
		}

		var h slot.History
		if h, err = slot.ReadHistory(ctx, c.dialer); err == nil {
			err = h.Prove(c.slot, slot.Progress{Checkpoint: at}).Err
		}
		c.Okf(finding.SlotPosition, "slot %s has not advanced past the pipeline's checkpoint at %s", c.slot.Name, at.LSN)
	}

	c.Okf(finding.Timeline,
		"the pipeline can resume on this server (server on timeline %d, checkpoint on timeline %d)", c.serverPosition.Timeline, at.Timeline)
	if err == nil {
		return
	}

	switch descends := c.serverPosition.System == at.System && c.serverPosition.Timeline >= at.Timeline; {
	case descends && c.slot == nil:
		c.failed(finding.SlotOwner, err)
	case descends && c.slot.ConfirmedFlush > at.LSN:
		c.failed(finding.SlotPosition, err)
	default:
		c.failed(finding.Timeline, err)
	}
}

// fetchCheckpoint returns the checkpoint of the running node, and false if there is none to compare
// with.
func (c *checker) fetchCheckpoint(ctx context.Context) (server.Position, bool) {
	position, err := c.opts.Checkpoint(ctx)
	if err != nil {
		c.Okf(finding.SlotPosition, "the slot was not compared with the pipeline's checkpoint: %s", server.OneLine(err))
		return server.Position{}, false
	}
	if position == "" {
		c.Okf(finding.SlotPosition, "the pipeline has no checkpoint yet")
		return server.Position{}, false
	}

	at, err := server.ParseCheckpoint(position)
	if c.failed(finding.SlotPosition, err) {
		return server.Position{}, false
	}
	return at, true
}

const transactionWait = time.Second

// checkOpenTransactions reports transactions that would block the creation of the slot, except
// those that end within transactionWait.
func checkOpenTransactions(ctx context.Context, c *checker) {
	if c.slot != nil || c.slotConflict != nil {
		return
	}

	first, err := server.OpenTransactions(ctx, c.conn)
	if err == nil && len(first) > 0 && wait.For(ctx, transactionWait) {
		var second []server.Transaction
		second, err = server.OpenTransactions(ctx, c.conn)
		for _, t := range second {
			if slices.ContainsFunc(first, func(f server.Transaction) bool { return f.XID == t.XID }) {
				reportOpenTransaction(c, t)
			}
		}
	}

	c.failed(finding.OpenTransactions, err)
	c.Okf(finding.OpenTransactions, "no open transaction blocks the creation of the slot")
}

func reportOpenTransaction(c *checker, t server.Transaction) {
	c.Warnf(finding.OpenTransactions, "the slot cannot be created until the transaction ends", t.EndSQL(),
		"a transaction is open: %s", t.Holder)
}

// checkInactiveSlots reports inactive slots that a removed pipeline may have left behind.
//
// A slot named kafkasync_<pipeline> causes a warning. Such a slot may belong to another kafkasync
// instance that is down for an upgrade. So the suggested fix is `pipeline drop`, which drops only
// its own cluster's slots.
//
// Other names cause only a hint: most such slots belong to other programs, some of which connect
// only a few times a day.
func checkInactiveSlots(ctx context.Context, c *checker) {
	names, err := c.own.InactiveOthers(ctx, c.conn)
	if c.failed(finding.InactiveSlots, err) {
		return
	}

	elsewhere, err := c.own.InactiveElsewhere(ctx, c.conn)
	if c.failed(finding.InactiveSlots, err) {
		return
	}

	// Most slots of other databases belong to other installations, whose own checks report them.
	var others []string
	for _, name := range elsewhere {
		if slices.Contains(c.opts.Pipelines, strings.TrimPrefix(name, slot.DefaultName(""))) {
			names = append(names, name)
		} else {
			others = append(others, name+" (of another database)")
		}
	}

	const why = "the server retains WAL for the slot until the slot is read or dropped, and the disk may fill up"
	for _, name := range names {
		pipeline, ours := strings.CutPrefix(name, slot.DefaultName(""))
		if !ours {
			others = append(others, name)
			continue
		}

		if slices.Contains(c.opts.Pipelines, pipeline) {
			// Do not suggest `pipeline drop`: the pipeline now uses another slot, and the command
			// would drop the new slot.
			c.Warnf(finding.InactiveSlots, why,
				fmt.Sprintf("-- drop the old slot once the pipeline streams from its new slot, "+
					"unless another kafkasync instance reads the old slot%s: SELECT pg_drop_replication_slot(%s);",
					c.server.PatroniReminder(), server.QuoteText(name)),
				"slot %s is inactive: the config file now sets a different slot for pipeline %s", name, pipeline)
			continue
		}

		c.Warnf(finding.InactiveSlots, why,
			fmt.Sprintf("if the slot belongs to a pipeline that was renamed or removed from the config file: start kafkasync, "+
				"then run %s%s; if the slot belongs to another kafkasync instance: start that instance",
				quote.Kafkasync("pipeline drop", pipeline).WithFlagIf(true, "--yes"), c.server.PatroniReminder()),
			"slot %s is inactive, and no pipeline in the config file uses it", name)
	}

	if len(others) > 0 {
		c.Hintf(finding.InactiveSlots, why,
			"start the program that reads the slot, or drop the slot if it is no longer needed"+c.server.PatroniReminder(),
			"inactive slots that no pipeline in the config file uses: %s", findings.JoinNames(others))
	}
	c.Okf(finding.InactiveSlots, "there are no inactive slots of other pipelines")
}
