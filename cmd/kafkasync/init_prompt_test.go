package main_test

import (
	"context"
	"errors"
	"io"
	"testing"

	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
)

func TestPrompt_EndsOnInterrupt(t *testing.T) {
	terminal, nothing := io.Pipe()
	defer nothing.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	if _, err := main.Ask(ctx, terminal, io.Discard); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
}
