package write_test

import (
	"context"
	"errors"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

func TestWrite_RemovesOldCopyAtVersionOfRefusedWrite(t *testing.T) {
	w := memtest.New(2)
	w.SetRows(0, 2, "ugly")
	older, newer := memtest.Key(0), memtest.Key(1)
	w.Docs[newer] = target.Document{ID: newer, Version: 6, Body: memtest.Body("newer")}

	cfg := w.WriteConfig()
	writer := write.NewWriter(cfg, write.NewLoader(cfg, w))
	if err := writer.Write(t.Context(), target.NewDocuments(keysOf(w), 4)); err != nil {
		t.Fatal(err)
	}

	if got := w.Docs[older]; got.Body != nil || got.Version != 4 {
		t.Errorf("got %+v, want a delete with the version 4", got)
	}
	if w.Docs[newer].Body == nil {
		t.Error("got the newer document removed, want it kept")
	}
	if live := w.Record.Live; len(live.Rejected) != 2 || live.Passes.Requested != nil {
		t.Errorf("got %v and the request %v, want both listed, and no pass", live.Rejected, live.Passes.Requested)
	}
}

// choosyWriter rejects every document for one reason, and may fail to delete.
type choosyWriter struct {
	*memtest.World

	why, deleteErr error
}

func (c *choosyWriter) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	switch {
	case docs[0].Body != nil:
		return map[string]error{docs[0].ID: c.why}, nil
	case c.deleteErr != nil:
		return nil, c.deleteErr
	}
	return c.World.Write(ctx, generation, docs)
}

func TestWrite_KeepsOldCopyUnlessContentIsRefused(t *testing.T) {
	w := memtest.New(1)
	cfg := w.WriteConfig()
	cfg.Target.Writer = &choosyWriter{World: w, why: errors.New("the model is overloaded")}

	err := write.NewWriter(cfg, write.NewLoader(cfg, w)).Write(t.Context(), target.NewDocuments(keysOf(w), 4))
	if err != nil || len(w.ExistingIDs()) != 1 || len(w.Record.Live.Rejected) != 1 {
		t.Errorf("got %v, %v and %v, want the document kept and listed", err, w.ExistingIDs(), w.Record.Live.Rejected)
	}
}

func TestWrite_FailsUntilOldCopyIsRemoved(t *testing.T) {
	w := memtest.New(1)
	cfg := w.WriteConfig()
	dest := &choosyWriter{World: w, why: target.ContentError{Err: errors.New("ugly")}, deleteErr: errors.New("down")}
	cfg.Target.Writer = dest
	writer := write.NewWriter(cfg, write.NewLoader(cfg, w))

	if err := writer.Write(t.Context(), target.NewDocuments(keysOf(w), 4)); !errors.Is(err, dest.deleteErr) {
		t.Fatalf("got %v, want the error of the delete", err)
	}

	dest.deleteErr = nil
	if err := writer.Write(t.Context(), target.NewDocuments(keysOf(w), 4)); err != nil || len(w.ExistingIDs()) != 0 {
		t.Errorf("got %v and %v after a retry, want the document removed", err, w.ExistingIDs())
	}
}
