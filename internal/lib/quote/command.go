package quote

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Command is a command line of kafkasync.
type Command struct {
	name  string
	args  []string
	flags []string // quoted
}

// Kafkasync returns the command with a name such as "table forget", and with its arguments.
func Kafkasync(name string, args ...string) Command { return Command{name: name, args: args} }

// WithFlag appends a flag and its value, unless the value is empty.
func (c Command) WithFlag(flag, value string) Command {
	return c.WithFlagIf(value != "", Flag(flag, value))
}

// WithFlagIf appends a flag that has no value, if set is true.
func (c Command) WithFlagIf(set bool, flag string) Command {
	if set {
		c.flags = append(slices.Clip(c.flags), flag)
	}
	return c
}

// String returns the command line for a shell.
func (c Command) String() string {
	name := []string{"kafkasync", c.name}
	args := slicesx.Map(c.args, Shell)

	if slices.ContainsFunc(c.args, looksLikeFlag) {
		return strings.Join(slices.Concat(name, c.flags, []string{"--"}, args), " ")
	}
	return strings.Join(slices.Concat(name, args, c.flags), " ")
}
