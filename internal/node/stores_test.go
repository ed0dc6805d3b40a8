package node

import (
	"context"
	"log/slog"
	"maps"

	"github.com/kafkasync/kafkasync/config"
)

// recordsInMemory are the records of stores without Raft.
type recordsInMemory struct {
	texts   map[string]string
	changes int
}

func (r *recordsInMemory) Ready() error { return nil }

func (r *recordsInMemory) Stores() map[string]string { return maps.Clone(r.texts) }

func (r *recordsInMemory) ChangeStore(_ context.Context, name string, change func(string) (string, error)) error {
	text, err := change(r.texts[name])
	r.changes++
	if r.texts[name] = text; text == "" {
		delete(r.texts, name)
	}
	return err
}

func noStores() *stores {
	return newStores(&config.Config{Name: "kafkasync"}, &recordsInMemory{texts: map[string]string{}}, func() bool { return true }, slog.New(slog.DiscardHandler))
}
