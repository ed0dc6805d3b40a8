package mysql

import (
	"context"

	"github.com/kafkasync/kafkasync/source/mysql/catalog"
)

// NamesInUse implements source.NameChecker.
func (s *Source) NamesInUse(ctx context.Context, names []string) (used []string, _ error) {
	c, err := s.dialer.Connect(ctx)
	if err != nil {
		return nil, s.dialer.WithPipelineName(err)
	}
	defer c.Close()

	for _, name := range names {
		t, err := catalog.Find(ctx, c, name)
		if err != nil {
			return nil, s.dialer.WithPipelineName(err)
		}
		if t != nil {
			used = append(used, name)
		}
	}
	return used, nil
}
