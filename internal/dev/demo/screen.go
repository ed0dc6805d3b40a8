package demo

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/term"
)

// screen prints the demo's output. After a write error, it keeps the error and prints nothing more.
// It uses colours only on a terminal, and only if NO_COLOR is not set.
type screen struct {
	out    io.Writer
	colour bool
	err    error
	last   time.Time // when the last line was printed
}

func newScreen(out io.Writer) *screen {
	return &screen{out: out, colour: isTerminal(out) && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"}
}

func isTerminal(out io.Writer) bool {
	file, ok := out.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

func (s *screen) printLine(format string, args ...any) {
	if s.err == nil {
		_, s.err = fmt.Fprintf(s.out, format+"\n", args...)
	}
	s.last = time.Now()
}

// quietPeriod is how long a wait lasts before the demo says what it is waiting for.
const quietPeriod = 10 * time.Second

// printWaiting prints what the demo is waiting for, unless something was printed within the last
// quietPeriod. Polling loops call it on every iteration.
func (s *screen) printWaiting(format string, args ...any) {
	if time.Since(s.last) >= quietPeriod {
		s.printRemark("  waiting for "+format, args...)
	}
}

// printTitle prints the title of a scene.
func (s *screen) printTitle(text string) { s.printLine("\n%s", s.bold(text)) }

// printRemark prints a dimmed line.
func (s *screen) printRemark(format string, args ...any) {
	s.printLine("%s", s.dim(fmt.Sprintf(format, args...)))
}

// formatCommandLine returns a command with its prompt, as a terminal shows it.
func (s *screen) formatCommandLine(prompt, command string) string {
	return s.dim(prompt) + " " + s.bold(command)
}

func (s *screen) bold(text string) string  { return s.style("1", text) }
func (s *screen) dim(text string) string   { return s.style("2", text) }
func (s *screen) red(text string) string   { return s.style("31", text) }
func (s *screen) green(text string) string { return s.style("32", text) }

func (s *screen) style(code, text string) string {
	if !s.colour || text == "" {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

// formatDuration returns a duration for display. Commit times have a precision of a millisecond,
// so shorter durations are shown as 1 ms.
func formatDuration(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%d ms", max(1, d.Milliseconds()))
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}
