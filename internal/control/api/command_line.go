package api

import (
	"strconv"
	"strings"
)

// CommandLine holds the arguments of a kafkasync command.
type CommandLine []string

// WithFlag appends a flag and its value, unless the value is empty.
func (c CommandLine) WithFlag(flag, value string) CommandLine {
	if value == "" {
		return c
	}
	return append(c, flag, value)
}

// WithFlagIf appends flag if set is true.
func (c CommandLine) WithFlagIf(set bool, flag string) CommandLine {
	if !set {
		return c
	}
	return append(c, flag)
}

// String returns the command line, quoted for a shell.
func (c CommandLine) String() string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.,:/@"

	var line strings.Builder
	line.WriteString("kafkasync")
	for _, word := range c {
		if word == "" || strings.Trim(word, plain) != "" {
			word = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
		line.WriteString(" " + word)
	}
	return line.String()
}

// CommandLine implements Command.
func (r Recover) CommandLine() string {
	return CommandLine{"recover", r.Pipeline}.WithFlagIf(r.NewSlot, "--new-slot").WithFlagIf(r.AdoptSlot, "--adopt-slot").
		WithFlagIf(r.NothingMissed, "--nothing-missed").WithFlag("--skip-to", r.SkipTo).WithFlagIf(r.AcceptGap, "--accept-gap").String()
}

// CommandLine implements Command.
func (p SetPosition) CommandLine() string {
	return CommandLine{"position", "set", p.Pipeline, p.Position}.WithFlagIf(!p.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (t ForgetTable) CommandLine() string {
	return CommandLine{"table", "forget", t.Pipeline, t.Table}.WithFlagIf(!t.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (d Drop) CommandLine() string {
	return CommandLine{"pipeline", "drop", d.Pipeline}.WithFlagIf(!d.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (p Pause) CommandLine() string { return CommandLine{"pipeline", "pause", p.Pipeline}.String() }

// CommandLine implements Command.
func (r Resume) CommandLine() string { return CommandLine{"pipeline", "resume", r.Pipeline}.String() }

// CommandLine implements Command.
func (m ChangeMembers) CommandLine() string {
	line := CommandLine{"member", "add", m.Add, m.Raft}
	if m.Add == "" {
		line = CommandLine{"member", "remove", m.Remove}
	}
	return line.WithFlagIf(!m.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (t Transfer) CommandLine() string {
	return CommandLine{"member", "transfer"}.WithFlagIf(t.To != "", t.To).WithFlagIf(!t.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (Acknowledge) CommandLine() string { return CommandLine{"acknowledge"}.String() }

// CommandLine implements Command.
func (c ForgetConsumer) CommandLine() string {
	return CommandLine{"consumer", "forget", c.Group}.String()
}

// CommandLine implements Command.
func (b StartBackfill) CommandLine() string {
	line := CommandLine{"backfill", "start", b.Pipeline, "--table", b.Table}.WithFlag("--where", b.Where).WithFlag("--for", b.For)
	if b.Rate != 0 {
		line = line.WithFlag("--rate", strconv.Itoa(b.Rate))
	}
	return line.String()
}

// CommandLine implements Command.
func (s ChangeBackfillState) CommandLine() string {
	return CommandLine{"backfill", s.Do, strconv.FormatUint(s.ID, 10)}.String()
}

// CommandLine implements Command.
func (g CloseGap) CommandLine() string {
	return CommandLine{"gap", "close", g.Pipeline, g.Table}.WithFlagIf(!g.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (s ManageStore) CommandLine() string {
	destructive := s.Do == "adopt" || s.Do == "drop"
	return CommandLine{"store", s.Do, s.Store}.WithFlagIf(s.Repair, "--repair").WithFlagIf(destructive && !s.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (Reload) CommandLine() string { return CommandLine{"reload"}.String() }

// CommandLine implements Command. No CLI command sends this heartbeat, so the result is the command
// that starts the sending process: "kafkasync stores".
func (StoreHeartbeat) CommandLine() string { return CommandLine{"stores"}.String() }

// CommandLine implements Command.
func (AllStoresLongPoll) CommandLine() string { return CommandLine{"stores"}.String() }

// CommandLine implements Command.
func (s WaitForStore) CommandLine() string {
	return CommandLine{"store", "wait", s.Store}.WithFlagIf(s.Strict, "--strict").String()
}
