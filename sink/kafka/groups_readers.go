package kafka

import (
	"cmp"
	"context"
	"errors"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// FindReaders returns the groups that have offsets for any of the topics, each with all the topics
// that it has offsets for. With an error, it returns the groups that it has found.
func FindReaders(ctx context.Context, cfg Config, topics []string) (map[string][]string, error) {
	groups := NewGroups(cfg)
	defer groups.Close()

	listing, err := groups.Find(ctx, GroupQuery{Topics: slicesx.Set(topics)})
	if err != nil {
		return nil, err
	}

	readers := map[string][]string{}
	for _, g := range listing.Groups {
		read, err := groups.Topics(ctx, g.Name)
		if err != nil {
			return readers, err
		}
		readers[g.Name] = read
	}

	if !listing.IsComplete() {
		return readers, cmp.Or(listing.Err, errors.New("some consumer groups could not be inspected in time"))
	}
	return readers, nil
}
