package raftstate

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// Notices returns a pipeline's notices that have not expired, the oldest first.
func (n *Node) Notices(pipeline string) []source.Notice {
	return slices.DeleteFunc(n.storedNotices(pipeline), func(notice source.Notice) bool {
		return time.Since(notice.Since) > source.NoticeLifetime
	})
}

func (n *Node) storedNotices(pipeline string) (notices []source.Notice) {
	if json.Unmarshal([]byte(bucketValue(n.machine, state.NoticesBucket(), pipeline)), &notices) != nil {
		return nil // the bucket is empty
	}
	return notices
}

// AddNotices implements source.MigrationState.
func (l *Lease) AddNotices(ctx context.Context, added []source.Notice) error {
	l.editingNotices.Lock()
	defer l.editingNotices.Unlock()

	replaced := map[string]bool{}
	for _, notice := range added {
		replaced[notice.Table] = true
	}
	kept := slices.DeleteFunc(l.node.Notices(l.pipeline), func(notice source.Notice) bool { return replaced[notice.Table] })

	return l.saveNotices(ctx, append(kept, added...))
}

// forgetNoticesOfRemovedTables deletes the notices of the captured tables that are not in next.
func (l *Lease) forgetNoticesOfRemovedTables(ctx context.Context, next []source.Coverage) error {
	l.editingNotices.Lock()
	defer l.editingNotices.Unlock()

	stored := l.node.storedNotices(l.pipeline)
	if len(stored) == 0 {
		return nil
	}

	was := slicesx.Set(source.TablesOf(l.CapturedTables()))
	is := slicesx.Set(source.TablesOf(next))
	kept := slicesx.WithoutFunc(stored, func(notice source.Notice) bool { return was[notice.Table] && !is[notice.Table] })
	if len(kept) == len(stored) {
		return nil
	}
	return l.saveNotices(ctx, kept)
}

func (l *Lease) saveNotices(ctx context.Context, notices []source.Notice) (err error) {
	var encoded []byte
	if len(notices) > 0 {
		encoded, err = json.Marshal(notices)
	}

	if err == nil {
		err = l.put(ctx, state.NoticesBucket().Put(l.pipeline, string(encoded)))
	}
	if err != nil {
		return fmt.Errorf("storing the notices of pipeline %q: %w", l.pipeline, err)
	}
	return nil
}
