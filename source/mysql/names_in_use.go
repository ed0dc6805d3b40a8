package mysql

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// NamesInUse implements source.NameChecker.
func (s *Source) NamesInUse(ctx context.Context, names []string) ([]string, error) {
	return s.findNames(ctx, names, func(c *server.Session, name string) (bool, error) {
		t, err := catalog.Find(ctx, c, name)
		return t != nil, err
	})
}

// ViewsOf implements source.ViewFinder. The server stores a definition with qualified names, and
// shows it only to a user with SHOW VIEW.
func (s *Source) ViewsOf(ctx context.Context, tables map[string]string) ([]string, error) {
	return s.findNames(ctx, slices.Sorted(maps.Keys(tables)), func(c *server.Session, name string) (bool, error) {
		definitions, err := server.Query[string](ctx, c, "looking up the view "+name,
			"SELECT VIEW_DEFINITION FROM information_schema.VIEWS"+catalog.Where(name))

		table := strings.ToLower(server.QuoteTable(source.SplitName(tables[name])))
		readsTable := func(sql string) bool { return sql == "" || strings.Contains(strings.ToLower(sql), table) }
		return slices.ContainsFunc(definitions, readsTable), err
	})
}

// TablesLargerThan implements source.Sizer.
func (s *Source) TablesLargerThan(ctx context.Context, tables []string, rows int64) ([]string, error) {
	c, err := s.dialer.Connect(ctx)
	if err != nil {
		return nil, s.dialer.WithPipelineName(err)
	}
	defer c.Close()

	larger, err := catalog.LargerThan(ctx, c, tables, rows)
	return larger, s.dialer.WithPipelineName(err)
}

func (s *Source) findNames(ctx context.Context, names []string, isWanted func(*server.Session, string) (bool, error)) (found []string, _ error) {
	c, err := s.dialer.Connect(ctx)
	if err != nil {
		return nil, s.dialer.WithPipelineName(err)
	}
	defer c.Close()

	for _, name := range names {
		wanted, err := isWanted(c, name)
		if err != nil {
			return nil, s.dialer.WithPipelineName(err)
		}
		if wanted {
			found = append(found, name)
		}
	}
	return found, nil
}
