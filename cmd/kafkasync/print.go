package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/human"
)

// errReported makes a command fail whose result already shows the problem, so that nothing more is printed.
var errReported = errors.New("the error has already been printed")

// usageError is the error of an invalid command line.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

func usageErrorf(format string, args ...any) error {
	return usageError{fmt.Errorf(format, args...)}
}

// complain prints an error for a person. If that fails, there is no other place to report it.
func complain(stderr io.Writer, err error) {
	var problems config.Problems
	text := "kafkasync: " + explain(err)
	if errors.As(err, &problems) {
		text = problems.Error() // each begins with the file's name
	}
	_, _ = io.WriteString(stderr, strings.TrimRight(text, "\n")+"\n")
}

// explain returns the text of an error, with the risk and the fix of a Fault on lines of their own.
func explain(err error) string {
	doing, fault := kafkasync.FaultOf(err)
	return strings.Join(append([]string{doing + fault.Summary()}, riskAndFix(fault.Risk, fault.Fix)...), "\n  ")
}

// riskAndFix returns the lines with the risk and the fix of a failure, to be indented by two.
func riskAndFix(risk, fix string) []string {
	var lines []string
	if risk != "" {
		lines = append(lines, indent("  ", labelled("at risk", risk)))
	}
	if fix != "" {
		lines = append(lines, indent("  ", labelled("to fix", fix)))
	}
	return lines
}

// labelled returns text after a label, with all its lines below the start of the first one.
func labelled(label, text string) string {
	label += ": "
	return label + indent(strings.Repeat(" ", len(label)), text)
}

// indent begins every line of text but the first with blanks.
func indent(blanks, text string) string { return strings.ReplaceAll(text, "\n", "\n"+blanks) }

// writeLine prints v as one line of JSON.
func writeLine(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false) // read by people and jq, not inside HTML
	return enc.Encode(v)
}

// writeJSON prints v as an indented document.
func writeJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// writeTable prints rows in aligned columns. Only the cell of the last column may
// have several lines.
func writeTable(w io.Writer, rows [][]string) error {
	var text strings.Builder
	appendTable(&text, rows)
	_, err := io.WriteString(w, text.String())
	return err
}

// appendTable is writeTable into a text that has more than the table.
func appendTable(text *strings.Builder, rows [][]string) {
	var widths []int
	for _, row := range rows {
		for i, cell := range row[:len(row)-1] {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	for _, row := range rows {
		var line strings.Builder
		for i, cell := range row[:len(row)-1] {
			fmt.Fprintf(&line, "%-*s  ", widths[i], cell)
		}
		last := indent(strings.Repeat(" ", utf8.RuneCountInString(line.String())), row[len(row)-1])
		text.WriteString(strings.TrimRight(line.String()+last, " ") + "\n")
	}
}

// terminal shows each text that is written to it in the place of the one before. It uses the alternate screen, so that
// the output of earlier commands stays in the scrollback.
type terminal struct {
	out  io.Writer
	last string // the last text; "" before the first one
}

// Write draws the text from the top of the screen. What does not fit is left out, because the alternate screen cannot be
// scrolled and would lose its first lines.
func (t *terminal) Write(text []byte) (int, error) {
	var frame strings.Builder
	if t.last == "" {
		frame.WriteString("\x1b[?1049h\x1b[?25l") // the alternate screen, without a cursor
	}
	t.last = string(text)
	columns, rows := t.size()
	frame.WriteString("\x1b[H" + strings.ReplaceAll(fit(t.last, columns, rows), "\n", "\x1b[K\n") + "\x1b[K\x1b[J")
	if _, err := io.WriteString(t.out, frame.String()); err != nil {
		return 0, err
	}
	return len(text), nil
}

// close returns to the normal screen, and leaves the last text there.
func (t *terminal) close() {
	if t.last != "" {
		_, _ = io.WriteString(t.out, "\x1b[?25h\x1b[?1049l"+t.last) // if that fails, there is no other place to say so
	}
}

// size returns the size of the terminal, or a usual one if it does not tell.
func (t *terminal) size() (columns, rows int) {
	if file, ok := t.out.(*os.File); ok {
		if size, err := unix.IoctlGetWinsize(int(file.Fd()), unix.TIOCGWINSZ); err == nil && size.Col > 0 && size.Row > 0 {
			return int(size.Col), int(size.Row)
		}
	}
	return 80, 24
}

// fit returns the first lines of text that fill the rows at most, without a line break at the end. If some are left out,
// the last row says how many.
func fit(text string, columns, rows int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	taken := make([]int, len(lines)) // rows up to the end of each line, which the terminal wraps
	for i, line := range lines {
		taken[i] = max(1, (utf8.RuneCountInString(line)+columns-1)/columns)
		if i > 0 {
			taken[i] += taken[i-1]
		}
	}
	if taken[len(taken)-1] <= rows {
		return strings.Join(lines, "\n")
	}
	shown := 0
	for shown < len(lines) && taken[shown] < rows {
		shown++
	}
	more := fmt.Sprintf("... %s more: enlarge the window, or run without --watch", human.PlainCount(len(lines)-shown, "line"))
	return strings.Join(append(lines[:shown:shown], more[:min(len(more), columns)]), "\n")
}

func isTerminal(out io.Writer) bool {
	file, ok := unescaped(out).(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}
