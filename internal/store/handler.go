package store

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

// handler brings the documents of changed rows into one fill.
type handler struct {
	cfg  *Config
	fill Fill
	end  context.CancelCauseFunc // ends the consumer
}

// body is a document, or why there is none.
type body struct {
	json    []byte
	refused error
}

// ownTable passes on the messages of the store's table, each with the key of its message as its ID.
type ownTable struct {
	*handler
	consumer.Sync[string, body]
}

func (h *handler) sync() consumer.Handler {
	return ownTable{h, consumer.Sync[string, body]{
		Table: h.cfg.Table, Load: h.load, Upsert: h.upsert, Delete: h.remove, Truncate: h.truncate,
		Stale: func(ctx context.Context, version int64) ([]string, error) {
			return h.cfg.Index.Older(ctx, h.fill, version)
		},
	}}
}

// Handle implements consumer.Handler.
func (o ownTable) Handle(ctx context.Context, batch []kafkasync.Message) error {
	var own []kafkasync.Message
	for _, m := range batch {
		if m.Table != o.cfg.Table {
			continue
		}
		if m.Op != kafkasync.Truncated {
			m.Value = nil // so that Sync takes the ID from the key, whatever columns the payload has
		}
		own = append(own, m)
	}
	err := o.Sync.Handle(ctx, own)
	if errors.Is(err, ErrGone) {
		o.end(err)
	}
	return err
}

func (h *handler) load(ctx context.Context, ids []string) (map[string]body, error) {
	all := make(map[string]body, len(ids))
	return all, h.cfg.Documents.Load(ctx, ids, func(i int, fields []source.Field, refused error) error {
		made := body{refused: refused}
		if refused == nil {
			made.json, made.refused = route.AppendDocument(nil, fields, h.cfg.Encoding, nil)
		}
		all[ids[i]] = made
		return nil
	})
}

func (h *handler) upsert(ctx context.Context, found []consumer.Item[string, body]) error {
	messages := make(map[string]kafkasync.Message, len(found))
	failed := map[string]error{}
	docs := make([]Document, 0, len(found))
	for _, item := range found {
		messages[item.ID] = item.Message
		if item.Row.refused != nil {
			failed[item.ID] = item.Row.refused
			continue
		}
		docs = append(docs, Document{item.ID, item.Version, item.Row.json})
	}
	refused, err := h.cfg.Index.Write(ctx, h.fill, docs)
	if err != nil {
		return err
	}
	maps.Copy(failed, refused)
	return marked(failed, messages)
}

func (h *handler) remove(ctx context.Context, missing []consumer.Ref[string]) error {
	messages, docs := make(map[string]kafkasync.Message, len(missing)), make([]Document, len(missing))
	for i, ref := range missing {
		messages[ref.ID], docs[i] = ref.Message, Document{ID: ref.ID, Version: ref.Version}
	}
	refused, err := h.cfg.Index.Write(ctx, h.fill, docs)
	if err != nil {
		return err
	}
	return marked(refused, messages)
}

// marked returns the refused documents as the consumer wants them, so that the others are done.
func marked(refused map[string]error, messages map[string]kafkasync.Message) error {
	var errs []error
	for _, id := range slices.Sorted(maps.Keys(refused)) {
		errs = append(errs, consumer.Failed(messages[id], refused[id]))
	}
	return errors.Join(errs...)
}

// truncate deletes the documents that are stored with a lower version.
func (h *handler) truncate(ctx context.Context, version int64) error {
	for {
		ids, err := h.cfg.Index.Older(ctx, h.fill, version)
		if err != nil || len(ids) == 0 {
			return err
		}
		docs := make([]Document, len(ids))
		for i, id := range ids {
			docs[i] = Document{ID: id, Version: version}
		}
		if refused, err := h.cfg.Index.Write(ctx, h.fill, docs); err != nil || len(refused) > 0 {
			return errors.Join(err, errors.Join(slices.Collect(maps.Values(refused))...))
		}
	}
}

// lookEvery is the pause between two looks at the fill, which other processes of the store move on, too.
const lookEvery = 5 * time.Second

// watch ends the consumer if the fill is gone or replaced. Searches find the fill once all rows are in Kafka, with their sweep, and every partition
// is past what it held then.
func (h *handler) watch(ctx context.Context, cfg consumer.Config) {
	var said wait.News
	for wait.For(ctx, lookEvery) {
		now, err := h.cfg.Index.Newest(ctx)
		switch {
		case err != nil: // the next write tells why, if it lasts
		case now.Name != h.fill.Name, now.Stage == Created:
			h.end(errReplaced)
			return
		case now.Stage == Filling:
			if err := h.serve(ctx, cfg); said.Is(err) {
				h.cfg.Logger.WarnContext(ctx, "the filled index cannot be served yet", "index", h.fill.Name, "err", err)
			}
		}
	}
}

// serve lets searches find the fill if it is complete.
func (h *handler) serve(ctx context.Context, cfg consumer.Config) error {
	if filled, err := h.cfg.Filled(ctx, cfg.Name); err != nil || !filled {
		return err
	}
	if err := consumer.Barrier(ctx, cfg); err != nil {
		return err
	}
	if err := h.cfg.Index.Reach(ctx, h.fill, Served); err != nil {
		return err
	}
	h.cfg.Logger.InfoContext(ctx, "the index equals its table, and is served", "index", h.fill.Name)
	return nil
}

var errReplaced = errors.New("the index was deleted, or a newer one takes its place")
