package opensearch

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Remove implements target.Switcher. It refuses to delete the live index.
func (ix *Index) Remove(ctx context.Context, generation string) error {
	live, err := ix.indexesBehindAlias(ctx)
	if err != nil {
		return err
	}

	name := ix.indexName(generation)
	if slices.ContainsFunc(live, func(i *indexInfo) bool { return i.name == name }) {
		return new(kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  fmt.Sprintf("the index %s cannot be deleted: the alias still points to it", name),
		}).WithFix("to move the alias to the store's current index: " + step.Command("kafkasync store adopt "+ix.store))
	}

	if err := ix.deleteTrialsOf(ctx, generation); err != nil {
		return err
	}
	return ix.deleteIndex(ctx, generation)
}

// deleteIndex returns nil once the generation has no index.
func (ix *Index) deleteIndex(ctx context.Context, generation string) error {
	name := ix.indexName(generation)
	err := ix.client.Send(ctx, http.MethodDelete, engine.Path(name, ""), nil, nil)
	if errors.Is(err, target.ErrDataLost) {
		return nil
	}
	if !engine.IsRefusal(err) {
		return err
	}

	// After a shrink or split, the name is an alias of a copy, which another program has made.
	if _, err := ix.fetchIndexInfo(ctx, generation); errors.Is(err, target.ErrDataLost) {
		return nil
	}

	if errors.As(err, new(*kafkasync.Fault)) { // has a fix already
		return err
	}

	fault := &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  "the search engine refuses to delete the index " + name,
		Fix:   "remove the cause that the engine reports, or delete the index yourself: DELETE /" + name,
		Err:   err,
	}
	if engine.HasType(err, "snapshot_in_progress_exception") {
		fault.Fix = "wait until the snapshot of the index is complete"
	}

	return fault
}
