package raftstate

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// Notices returns a pipeline's notices that have not expired, the oldest first.
func (n *Node) Notices(pipeline string) []source.Notice {
	var notices []source.Notice
	if json.Unmarshal([]byte(bucketValue(n.machine, state.NoticesBucket(), pipeline)), &notices) != nil {
		return nil // the bucket is empty
	}

	return slices.DeleteFunc(notices, func(notice source.Notice) bool {
		return time.Since(notice.Since) > source.NoticeLifetime
	})
}

// AddNotices implements source.MigrationState.
func (l *Lease) AddNotices(ctx context.Context, added []source.Notice) error {
	replaced := map[string]bool{}
	for _, notice := range added {
		replaced[notice.Table] = true
	}
	kept := slices.DeleteFunc(l.node.Notices(l.pipeline), func(notice source.Notice) bool { return replaced[notice.Table] })

	encoded, err := json.Marshal(append(kept, added...))
	if err == nil {
		err = l.put(ctx, state.NoticesBucket().Put(l.pipeline, string(encoded)))
	}
	if err != nil {
		return fmt.Errorf("storing the notices of pipeline %q: %w", l.pipeline, err)
	}
	return nil
}
