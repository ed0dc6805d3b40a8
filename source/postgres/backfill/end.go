package backfill

import (
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

var _ source.EndReader = (*Reader)(nil)

// WhereUpToCurrentLastRow implements source.EndReader. It returns a WHERE condition that excludes
// rows after the table's current last key.
func (p *Reader) WhereUpToCurrentLastRow(ctx context.Context, table string) (where, shape string, err error) {
	plan, err := p.getOrBuildPlan(ctx, table)
	if err != nil {
		return "", "", err
	}
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	key := strings.Join(plan.key, ", ")
	sql := fmt.Sprintf("SELECT %s FROM %s ORDER BY %s DESC LIMIT 1", key, plan.quoted, strings.Join(plan.key, " DESC, "))
	found := p.conn.PgConn().ExecParams(ctx, sql, nil, nil, nil, nil).Read()
	if found.Err != nil || len(found.Rows) == 0 {
		return "", plan.shape, server.Classify(found.Err, "looking for the last row of "+table)
	}
	last := make([]string, len(plan.key))
	for i, text := range found.Rows[0] {
		last[i] = server.QuoteText(string(text)) + "::" + plan.casts[i]
	}
	return "(" + key + ") <= (" + strings.Join(last, ", ") + ")", plan.shape, nil
}
