package apply

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync/internal/store/write"
)

// write is the fourth stage. It sends a part to the target, and counts how far the turn has come. A
// rejected document counts as written, because the writer has stored its rejection in Raft.
func (h *Handler) write(ctx context.Context, t *turn, loaded part) error {
	send := h.cfg.Writer.WriteLoaded
	if t.suspects {
		send = h.cfg.Writer.WriteSuspects
	}

	err := send(ctx, loaded.docs, loaded.rejected)
	if err == nil {
		t.written += len(loaded.docs)
	} else if unwritten, ok := errors.AsType[write.UnwrittenError](err); ok {
		t.written += unwritten.Done
	}
	return err
}
