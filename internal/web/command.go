package web

import (
	"strconv"
	"strings"
)

// commandLine is a command of kafkasync, word by word.
type commandLine []string

// with adds a flag and its value, unless that is "".
func (c commandLine) with(flag, value string) commandLine {
	if value == "" {
		return c
	}
	return append(c, flag, value)
}

// when adds a flag if it is set.
func (c commandLine) when(set bool, flag string) commandLine {
	if !set {
		return c
	}
	return append(c, flag)
}

// String returns the line as a shell takes it.
func (c commandLine) String() string {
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

// Command is described at Order.
func (o Recover) Command() string {
	return commandLine{"recover", o.Pipeline}.when(o.NewSlot, "--new-slot").when(o.AdoptSlot, "--adopt-slot").
		with("--skip-to", o.SkipTo).when(o.AcceptGap, "--accept-gap").String()
}

// Command is described at Order.
func (o SetPosition) Command() string {
	return commandLine{"position", "set", o.Pipeline, o.Position}.when(!o.DryRun, "--yes").String()
}

// Command is described at Order.
func (o Forget) Command() string {
	return commandLine{"table", "forget", o.Pipeline, o.Table}.when(!o.DryRun, "--yes").String()
}

// Command is described at Order.
func (o Drop) Command() string {
	return commandLine{"pipeline", "drop", o.Pipeline}.when(!o.DryRun, "--yes").String()
}

// Command is described at Order.
func (o Pause) Command() string { return commandLine{"pipeline", "pause", o.Pipeline}.String() }

// Command is described at Order.
func (o Resume) Command() string { return commandLine{"pipeline", "resume", o.Pipeline}.String() }

// Command is described at Order.
func (o Members) Command() string {
	line := commandLine{"member", "add", o.Add, o.Raft}
	if o.Add == "" {
		line = commandLine{"member", "remove", o.Remove}
	}
	return line.when(!o.DryRun, "--yes").String()
}

// Command is described at Order.
func (o Transfer) Command() string {
	return commandLine{"member", "transfer"}.when(o.To != "", o.To).when(!o.DryRun, "--yes").String()
}

// Command is described at Order.
func (Acknowledge) Command() string { return commandLine{"acknowledge"}.String() }

// Command is described at Order.
func (o StartBackfill) Command() string {
	line := commandLine{"backfill", "start", o.Pipeline, "--table", o.Table}.with("--where", o.Where).with("--for", o.For)
	if o.Rate != 0 {
		line = line.with("--rate", strconv.Itoa(o.Rate))
	}
	return line.String()
}

// Command is described at Order.
func (o SteerBackfill) Command() string {
	return commandLine{"backfill", o.Do, strconv.FormatUint(o.ID, 10)}.String()
}

// Command is described at Order.
func (o CloseGap) Command() string {
	return commandLine{"gap", "close", o.Pipeline, o.Table}.when(!o.DryRun, "--yes").String()
}

// Command is described at Order.
func (o SteerStore) Command() string {
	grave := o.Do == "adopt" || o.Do == "drop"
	return commandLine{"store", o.Do, o.Store}.when(o.Repair, "--repair").when(grave && !o.DryRun, "--yes").String()
}

// Command returns the command that sends reports.
func (ReportStore) Command() string { return commandLine{"stores"}.String() }
