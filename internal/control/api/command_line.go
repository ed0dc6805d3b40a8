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
func (o Recover) CommandLine() string {
	return CommandLine{"recover", o.Pipeline}.WithFlagIf(o.NewSlot, "--new-slot").WithFlagIf(o.AdoptSlot, "--adopt-slot").
		WithFlag("--skip-to", o.SkipTo).WithFlagIf(o.AcceptGap, "--accept-gap").String()
}

// CommandLine implements Command.
func (o SetPosition) CommandLine() string {
	return CommandLine{"position", "set", o.Pipeline, o.Position}.WithFlagIf(!o.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (o ForgetTable) CommandLine() string {
	return CommandLine{"table", "forget", o.Pipeline, o.Table}.WithFlagIf(!o.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (o Drop) CommandLine() string {
	return CommandLine{"pipeline", "drop", o.Pipeline}.WithFlagIf(!o.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (o Pause) CommandLine() string { return CommandLine{"pipeline", "pause", o.Pipeline}.String() }

// CommandLine implements Command.
func (o Resume) CommandLine() string { return CommandLine{"pipeline", "resume", o.Pipeline}.String() }

// CommandLine implements Command.
func (o ChangeMembers) CommandLine() string {
	line := CommandLine{"member", "add", o.Add, o.Raft}
	if o.Add == "" {
		line = CommandLine{"member", "remove", o.Remove}
	}
	return line.WithFlagIf(!o.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (o Transfer) CommandLine() string {
	return CommandLine{"member", "transfer"}.WithFlagIf(o.To != "", o.To).WithFlagIf(!o.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (Acknowledge) CommandLine() string { return CommandLine{"acknowledge"}.String() }

// CommandLine implements Command.
func (o ForgetConsumer) CommandLine() string {
	return CommandLine{"consumer", "forget", o.Group}.String()
}

// CommandLine implements Command.
func (o StartBackfill) CommandLine() string {
	line := CommandLine{"backfill", "start", o.Pipeline, "--table", o.Table}.WithFlag("--where", o.Where).WithFlag("--for", o.For)
	if o.Rate != 0 {
		line = line.WithFlag("--rate", strconv.Itoa(o.Rate))
	}
	return line.String()
}

// CommandLine implements Command.
func (o ChangeBackfillState) CommandLine() string {
	return CommandLine{"backfill", o.Do, strconv.FormatUint(o.ID, 10)}.String()
}

// CommandLine implements Command.
func (o CloseGap) CommandLine() string {
	return CommandLine{"gap", "close", o.Pipeline, o.Table}.WithFlagIf(!o.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (o ManageStore) CommandLine() string {
	destructive := o.Do == "adopt" || o.Do == "drop"
	return CommandLine{"store", o.Do, o.Store}.WithFlagIf(o.Repair, "--repair").WithFlagIf(destructive && !o.DryRun, "--yes").String()
}

// CommandLine implements Command.
func (Reload) CommandLine() string { return CommandLine{"reload"}.String() }

// CommandLine implements Command. No CLI command sends this heartbeat, so the result is the command
// that starts the sending process: "kafkasync stores".
func (StoreHeartbeat) CommandLine() string { return CommandLine{"stores"}.String() }

// CommandLine implements Command.
func (StoreLongPoll) CommandLine() string { return CommandLine{"stores"}.String() }

// CommandLine implements Command.
func (AllStoresLongPoll) CommandLine() string { return CommandLine{"stores"}.String() }

// CommandLine implements Command.
func (o WaitForStore) CommandLine() string {
	return CommandLine{"store", "wait", o.Store}.WithFlagIf(o.Strict, "--strict").String()
}
