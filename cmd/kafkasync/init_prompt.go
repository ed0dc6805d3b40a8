package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
)

// prompter asks the user for input on a terminal.
type prompter struct {
	terminal *os.File // nil if the input is not a terminal
	in       *bufio.Reader
	out      io.Writer
}

func newPrompter(in io.Reader, out io.Writer) prompter {
	q := prompter{in: bufio.NewReader(in), out: out}
	if file, ok := in.(*os.File); ok && term.IsTerminal(int(file.Fd())) {
		q.terminal = file
	}
	return q
}

// Text prompts for a line. An empty line selects defaultValue; if there is none, the prompt is
// repeated.
func (p *prompter) Text(ctx context.Context, question, defaultValue string) (string, error) {
	if defaultValue != "" {
		question += " [" + defaultValue + "]"
	}

	for {
		if _, err := fmt.Fprintf(p.out, "%s: ", question); err != nil {
			return "", fmt.Errorf("prompting: %w", err)
		}

		line, err := readInterruptibly(ctx, func() (string, error) { return p.in.ReadString('\n') })
		if line = strings.TrimSpace(line); line != "" {
			return line, nil
		}
		if err != nil {
			return "", fmt.Errorf("reading the answer: %w", err)
		}
		if defaultValue != "" {
			return defaultValue, nil
		}
	}
}

// Secret prompts for a line with echo turned off. The line may be empty.
func (p *prompter) Secret(ctx context.Context, question string) (string, error) {
	if _, err := fmt.Fprintf(p.out, "%s: ", question); err != nil {
		return "", fmt.Errorf("prompting: %w", err)
	}

	terminal := int(p.terminal.Fd())
	shown, err := term.GetState(terminal)
	if err != nil {
		return "", fmt.Errorf("prompting: %w", err)
	}

	answer, err := readInterruptibly(ctx, func() ([]byte, error) { return term.ReadPassword(terminal) })
	if ctx.Err() != nil { // otherwise echo would stay off
		err = errors.Join(err, term.Restore(terminal, shown))
	}

	_, end := fmt.Fprintln(p.out) // the terminal did not echo the newline
	if err := errors.Join(err, end); err != nil {
		return "", fmt.Errorf("reading the password: %w", err)
	}
	return string(answer), nil
}

// Reject prints what is wrong with the last answer.
func (p *prompter) Reject(problem error) {
	_, _ = fmt.Fprintln(p.out, formatError(problem)) // the next prompt reports a broken terminal
}

// readInterruptibly returns the result of read, or an error if ctx ends first, for example on
// Ctrl-C. A blocking read cannot be canceled, so its goroutine then runs until the program exits.
func readInterruptibly[T any](ctx context.Context, read func() (T, error)) (T, error) {
	type answer struct {
		text T
		err  error
	}

	given := make(chan answer, 1)
	go func() {
		text, err := read()
		given <- answer{text, err}
	}()

	select {
	case a := <-given:
		return a.text, a.err
	case <-ctx.Done():
		return *new(T), fmt.Errorf("interrupted: %w", context.Cause(ctx))
	}
}
