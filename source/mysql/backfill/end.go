package backfill

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// WhereUpToCurrentLastRow implements source.Reader. It returns an SQL condition that matches the
// rows up to the table's current last key.
func (r *Reader) WhereUpToCurrentLastRow(ctx context.Context, table string) (where, shape string, err error) {
	b := new(source.Batch)
	err = r.withReadPlan(ctx, table, b, func(p *readPlan) error {
		// Switch the session to UTC. The returned condition may contain TIMESTAMP literals, and the
		// backfill evaluates it in UTC later.
		if err := r.setSchemaAndTimeZone(ctx, p, source.Page{}); err != nil {
			return err
		}

		backwards := slices.Clone(p.order)
		for i := range backwards {
			backwards[i].Descends = !backwards[i].Descends
		}

		var found source.Progress
		sql := fmt.Sprintf("SELECT %s FROM %s ORDER BY %s LIMIT 1", strings.Join(p.selectList, ", "), p.nameWithForceIndex, backwards.orderBySQL())
		if err := r.fetchRows(ctx, p, sql, b, &found); err != nil || found.Read == 0 {
			return err
		}

		last, err := p.encodeCursor(&r.buffer)
		if err != nil {
			return err
		}

		behind, err := p.conditionAfterCursor(last, 0)
		where = "NOT (" + behind + ")"
		shape = p.schemaHash
		return err
	})
	if err != nil {
		return "", "", fmt.Errorf("finding the last row of %s: %w", table, err)
	}

	return where, shape, nil
}
