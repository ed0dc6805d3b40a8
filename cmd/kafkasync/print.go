package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// errReported makes a command fail without an error message, because its output already shows the
// problem.
var errReported = errors.New("the error has already been printed")

// usageError is the error of an invalid command line.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

func usageErrorf(format string, args ...any) error {
	return usageError{fmt.Errorf(format, args...)}
}

// printError prints an error. A failure to write is ignored, because there is nowhere else to
// report it.
func printError(stderr io.Writer, err error) {
	text := "kafkasync: " + formatError(err)
	if problems, ok := errors.AsType[config.Problems](err); ok {
		text = problems.Error() // each begins with the file's name
	}
	_, _ = io.WriteString(stderr, strings.TrimRight(text, "\n")+"\n")
}

// formatError formats an error for the terminal. A Fault's risk and fix go on separate lines.
func formatError(err error) string {
	doing, fault := kafkasync.FaultOf(err)
	return strings.Join(append([]string{doing + fault.Summary()}, riskAndFixLines(fault.Risk, fault.Fix)...), "\n  ")
}

// riskAndFixLines returns the lines that say what a failure puts at risk and how to remedy it. The
// caller indents them by two spaces.
func riskAndFixLines(risk, fix string) []string {
	var lines []string
	if risk != "" {
		lines = append(lines, human.IndentAfterFirstLine("  ", withLabel("at risk", risk)))
	}
	if fix != "" {
		lines = append(lines, human.IndentAfterFirstLine("  ", withLabel("to fix", fix)))
	}
	return lines
}

// withLabel returns "label: text", with the later lines of text aligned under its first line.
func withLabel(label, text string) string {
	label += ": "
	return label + human.IndentAfterFirstLine(strings.Repeat(" ", len(label)), text)
}

// writeJSONLine prints v as one line of JSON.
func writeJSONLine(w io.Writer, v any) error {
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

// writeTable prints rows in aligned columns. Only cells in the last column may span several lines.
func writeTable(w io.Writer, rows [][]string) error {
	var text strings.Builder
	appendTable(&text, rows)
	_, err := io.WriteString(w, text.String())
	return err
}

// appendTable is writeTable for a strings.Builder.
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
		last := human.IndentAfterFirstLine(strings.Repeat(" ", utf8.RuneCountInString(line.String())), row[len(row)-1])
		text.WriteString(strings.TrimRight(line.String()+last, " ") + "\n")
	}
}

// terminal replaces the screen's content with each text that is written to it. It uses the
// alternate screen, so that the output of earlier commands stays in the scrollback.
type terminal struct {
	out  io.Writer
	last string // the last text; "" before the first one
}

// Write draws text from the top of the screen. Lines that do not fit are dropped, because the
// alternate screen has no scrollback, and the first lines would otherwise scroll out of view.
func (t *terminal) Write(text []byte) (int, error) {
	var frame strings.Builder
	if t.last == "" {
		frame.WriteString("\x1b[?1049h\x1b[?25l") // the alternate screen, without a cursor
	}

	t.last = string(text)
	columns, rows := t.size()
	frame.WriteString("\x1b[H" + strings.ReplaceAll(truncateToScreen(t.last, columns, rows), "\n", "\x1b[K\n") + "\x1b[K\x1b[J")

	if _, err := io.WriteString(t.out, frame.String()); err != nil {
		return 0, err
	}
	return len(text), nil
}

// close leaves the alternate screen, and prints the last text again on the normal screen.
func (t *terminal) close() {
	if t.last != "" {
		// there is nowhere else to report a failure
		_, _ = io.WriteString(t.out, "\x1b[?25h\x1b[?1049l"+t.last)
	}
}

// size returns the size of the terminal, or 80 by 24 if it is unknown.
func (t *terminal) size() (columns, rows int) {
	if file, ok := t.out.(*os.File); ok {
		if columns, rows, err := term.GetSize(int(file.Fd())); err == nil && columns > 0 && rows > 0 {
			return columns, rows
		}
	}
	return 80, 24
}

// truncateToScreen truncates text to the given number of rows, without a trailing newline. If lines
// are omitted, the last row says how many.
func truncateToScreen(text string, columns, rows int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")

	// taken[i] is the number of screen rows that lines 0 to i occupy after wrapping.
	taken := make([]int, len(lines))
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
	more := fmt.Sprintf("... %s more: enlarge the window, or run without --watch", human.PluralizeWithoutCommas(len(lines)-shown, "line"))
	return strings.Join(append(lines[:shown:shown], more[:min(len(more), columns)]), "\n")
}

func isTerminal(out io.Writer) bool {
	file, ok := unescapedWriter(out).(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}
