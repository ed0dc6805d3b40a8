package api

import (
	"strconv"
	"strings"
)

// CommandLine holds the arguments of a kafkasync command.
type CommandLine []string

// With adds a flag and its value, unless that is "".
func (c CommandLine) With(flag, value string) CommandLine {
	if value == "" {
		return c
	}
	return append(c, flag, value)
}

// When adds a flag if it is set.
func (c CommandLine) When(set bool, flag string) CommandLine {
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

// Command implements Order.
func (o Recover) Command() string {
	return CommandLine{"recover", o.Pipeline}.When(o.NewSlot, "--new-slot").When(o.AdoptSlot, "--adopt-slot").
		With("--skip-to", o.SkipTo).When(o.AcceptGap, "--accept-gap").String()
}

// Command implements Order.
func (o SetPosition) Command() string {
	return CommandLine{"position", "set", o.Pipeline, o.Position}.When(!o.DryRun, "--yes").String()
}

// Command implements Order.
func (o Forget) Command() string {
	return CommandLine{"table", "forget", o.Pipeline, o.Table}.When(!o.DryRun, "--yes").String()
}

// Command implements Order.
func (o Drop) Command() string {
	return CommandLine{"pipeline", "drop", o.Pipeline}.When(!o.DryRun, "--yes").String()
}

// Command implements Order.
func (o Pause) Command() string { return CommandLine{"pipeline", "pause", o.Pipeline}.String() }

// Command implements Order.
func (o Resume) Command() string { return CommandLine{"pipeline", "resume", o.Pipeline}.String() }

// Command implements Order.
func (o Members) Command() string {
	line := CommandLine{"member", "add", o.Add, o.Raft}
	if o.Add == "" {
		line = CommandLine{"member", "remove", o.Remove}
	}
	return line.When(!o.DryRun, "--yes").String()
}

// Command implements Order.
func (o Transfer) Command() string {
	return CommandLine{"member", "transfer"}.When(o.To != "", o.To).When(!o.DryRun, "--yes").String()
}

// Command implements Order.
func (Acknowledge) Command() string { return CommandLine{"acknowledge"}.String() }

// Command implements Order.
func (o StartBackfill) Command() string {
	line := CommandLine{"backfill", "start", o.Pipeline, "--table", o.Table}.With("--where", o.Where).With("--for", o.For)
	if o.Rate != 0 {
		line = line.With("--rate", strconv.Itoa(o.Rate))
	}
	return line.String()
}

// Command implements Order.
func (o SteerBackfill) Command() string {
	return CommandLine{"backfill", o.Do, strconv.FormatUint(o.ID, 10)}.String()
}

// Command implements Order.
func (o CloseGap) Command() string {
	return CommandLine{"gap", "close", o.Pipeline, o.Table}.When(!o.DryRun, "--yes").String()
}

// Command implements Order.
func (o SteerStore) Command() string {
	destructive := o.Do == "adopt" || o.Do == "drop"
	return CommandLine{"store", o.Do, o.Store}.When(o.Repair, "--repair").When(destructive && !o.DryRun, "--yes").String()
}

// Command implements Order.
func (Reload) Command() string { return CommandLine{"reload"}.String() }

// Command returns the command that sends reports.
func (ReportStore) Command() string { return CommandLine{"stores"}.String() }

// Command implements Order.
func (ListenStore) Command() string { return CommandLine{"stores"}.String() }

// Command implements Order.
func (o WaitStore) Command() string {
	return CommandLine{"store", "wait", o.Store}.When(o.Strict, "--strict").String()
}
