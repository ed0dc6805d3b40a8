package postgres

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// Describe returns the current columns, column types and primary key of each named table that
// exists. It implements source.Describer.
func (s *Source) Describe(ctx context.Context, names []string) (map[string]source.Description, error) {
	conn, err := connect(ctx, s.conn)
	if err != nil {
		return nil, err
	}
	defer closeConn(ctx, conn)
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	found, err := listTables(ctx, conn, func(name string) bool { return slices.Contains(names, name) })
	if err != nil {
		return nil, err
	}
	described := map[string]source.Description{}
	for i := range found {
		d := found[i].describe()
		if d.Types, err = found[i].columnTypes(ctx, conn); err != nil {
			return nil, err
		}
		described[found[i].Name] = d
	}
	return described, nil
}
