package mysql

import (
	"context"

	"github.com/kafkasync/kafkasync/source/mysql/catalog"
)

// NamesInUse implements source.NameChecker.
func (s *Source) NamesInUse(ctx context.Context, names []string) ([]string, error) {
	return s.findNames(ctx, names, func(*catalog.Table) bool { return true })
}

// ViewsAmong implements source.ViewFinder.
func (s *Source) ViewsAmong(ctx context.Context, names []string) ([]string, error) {
	return s.findNames(ctx, names, func(t *catalog.Table) bool { return !t.IsBaseTable() })
}

func (s *Source) findNames(ctx context.Context, names []string, isWanted func(*catalog.Table) bool) (used []string, _ error) {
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
		if t != nil && isWanted(t) {
			used = append(used, name)
		}
	}
	return used, nil
}
