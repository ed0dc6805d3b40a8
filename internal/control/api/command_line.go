package api

import (
	"strconv"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

// CommandLine implements Command.
func (r Recover) CommandLine() string {
	return quote.Kafkasync("recover", r.Pipeline).WithFlagIf(r.NewSlot, "--new-slot").WithFlagIf(r.AdoptSlot, "--adopt-slot").
		WithFlagIf(r.NothingMissed, "--nothing-missed").WithFlag("--skip-to", r.SkipTo).WithFlagIf(r.AcceptGap, "--accept-gap").String()
}

// CommandLine implements Command.
func (a Adopt) CommandLine() string {
	return quote.Kafkasync("adopt").WithFlagIf(!a.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (p SetPosition) CommandLine() string {
	return quote.Kafkasync("position set", p.Pipeline, p.Position).WithFlagIf(!p.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (t ForgetTable) CommandLine() string {
	return quote.Kafkasync("table forget", t.Pipeline, t.Table).WithFlagIf(t.Truncate, "--truncate").WithFlagIf(!t.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (d Drop) CommandLine() string {
	return quote.Kafkasync("pipeline drop", d.Pipeline).WithFlagIf(!d.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (p Pause) CommandLine() string { return quote.Kafkasync("pipeline pause", p.Pipeline).String() }

// CommandLine implements Command.
func (r Resume) CommandLine() string { return quote.Kafkasync("pipeline resume", r.Pipeline).String() }

// CommandLine implements Command.
func (m ChangeMembers) CommandLine() string {
	line := quote.Kafkasync("member add", m.Add, m.Raft)
	if m.Add == "" {
		line = quote.Kafkasync("member remove", m.Remove)
	}
	return line.WithFlagIf(!m.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (t Transfer) CommandLine() string {
	line := quote.Kafkasync("member transfer")
	if t.To != "" {
		line = quote.Kafkasync("member transfer", t.To)
	}
	return line.WithFlagIf(!t.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (Acknowledge) CommandLine() string { return quote.Kafkasync("acknowledge").String() }

// CommandLine implements Command.
func (c ForgetConsumer) CommandLine() string {
	return quote.Kafkasync("consumer forget", c.Group).String()
}

// CommandLine implements Command.
func (b StartBackfill) CommandLine() string {
	line := quote.Kafkasync("backfill start", b.Pipeline).WithFlag("--table", b.Table).WithFlag("--where", b.Where)
	for _, id := range b.IDs {
		line = line.WithFlagIf(true, quote.Flag("--id", id)) // an id may be empty
	}

	line = line.WithFlag("--for", b.For).WithFlagIf(b.New, "--new").WithFlagIf(b.Guarded, "--guarded")
	if b.Rate != 0 {
		line = line.WithFlag("--rate", strconv.Itoa(b.Rate))
	}
	return line.String()
}

// CommandLine implements Command.
func (r RebuildConsumer) CommandLine() string {
	return quote.Kafkasync("consumer rebuild", r.Group).String()
}

// CommandLine implements Command.
func (s ChangeBackfillState) CommandLine() string {
	if s.For != "" {
		return quote.Kafkasync("backfill", s.Do).WithFlag("--for", s.For).String()
	}
	return quote.Kafkasync("backfill", s.Do, strconv.FormatUint(s.ID, 10)).String()
}

// CommandLine implements Command.
func (g CloseGap) CommandLine() string {
	return quote.Kafkasync("gap close", g.Pipeline, g.Table).WithFlagIf(!g.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (s ManageStore) CommandLine() string {
	destructive := s.Do == "adopt" || s.Do == "drop"
	return quote.Kafkasync("store", s.Do, s.Store).WithFlagIf(s.Repair, "--repair").WithFlagIf(destructive && !s.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (Reload) CommandLine() string { return quote.Kafkasync("reload").String() }

// CommandLine implements Command. No CLI command sends this heartbeat, so the result is the command
// that starts the sending process: "kafkasync stores".
func (StoreHeartbeat) CommandLine() string { return quote.Kafkasync("stores").String() }

// CommandLine implements Command.
func (AllStoresLongPoll) CommandLine() string { return quote.Kafkasync("stores").String() }

// CommandLine implements Command.
func (s WaitForStore) CommandLine() string {
	return quote.Kafkasync("store wait", s.Store).WithFlagIf(s.Strict, "--strict").String()
}
