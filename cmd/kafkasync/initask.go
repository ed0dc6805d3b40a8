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

// questions asks a person on a terminal.
type questions struct {
	terminal *os.File // nil if there is nobody to ask
	in       *bufio.Reader
	out      io.Writer
}

func newQuestions(in io.Reader, out io.Writer) questions {
	q := questions{in: bufio.NewReader(in), out: out}
	if file, ok := in.(*os.File); ok && term.IsTerminal(int(file.Fd())) {
		q.terminal = file
	}
	return q
}

// Text asks for a line. An empty one stands for the usual answer; if there is none, the question comes again.
func (q *questions) Text(ctx context.Context, question, usual string) (string, error) {
	if usual != "" {
		question += " [" + usual + "]"
	}
	for {
		if _, err := fmt.Fprintf(q.out, "%s: ", question); err != nil {
			return "", fmt.Errorf("prompting: %w", err)
		}
		line, err := answered(ctx, func() (string, error) { return q.in.ReadString('\n') })
		if line = strings.TrimSpace(line); line != "" {
			return line, nil
		}
		if err != nil {
			return "", fmt.Errorf("reading the answer: %w", err)
		}
		if usual != "" {
			return usual, nil
		}
	}
}

// Secret asks for a line that the terminal does not show. It may be empty.
func (q *questions) Secret(ctx context.Context, question string) (string, error) {
	if _, err := fmt.Fprintf(q.out, "%s: ", question); err != nil {
		return "", fmt.Errorf("prompting: %w", err)
	}
	terminal := int(q.terminal.Fd())
	shown, err := term.GetState(terminal)
	if err != nil {
		return "", fmt.Errorf("prompting: %w", err)
	}
	answer, err := answered(ctx, func() ([]byte, error) { return term.ReadPassword(terminal) })
	if ctx.Err() != nil { // the terminal would go on to hide what is typed
		err = errors.Join(err, term.Restore(terminal, shown))
	}
	_, end := fmt.Fprintln(q.out) // the terminal has not shown that of the answer
	if err := errors.Join(err, end); err != nil {
		return "", fmt.Errorf("reading the password: %w", err)
	}
	return string(answer), nil
}

// answered returns what read returns, or an error once ctx ends, as with Ctrl-C: a read from a terminal cannot be ended. Its goroutine
// ends with the program.
func answered[T any](ctx context.Context, read func() (T, error)) (T, error) {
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
