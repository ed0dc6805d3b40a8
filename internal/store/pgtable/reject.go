package pgtable

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// columnFinder explains the rejected rows of a batch. Postgres names a violated constraint, but not
// the column that cannot hold a value.
type columnFinder struct {
	t *tableTarget
	// columns begins with the last column found, because the rows of a batch tend to fail alike. If
	// it is nil, the target's current columns are used.
	columns []column
}

// valueSQL fails if a column would reject the value. json_to_record enforces a length, as a column
// does, whereas a cast would truncate the value.
const valueSQL = `SELECT $1::text::%s IS NULL FROM json_to_record(json_build_object('v', $1::text)) AS r (v %s)`

// reason returns the server's message without its severity and SQLSTATE, and with the column.
func (f *columnFinder) reason(ctx context.Context, d *target.Document, err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}

	var values map[string]*string
	if d.Body == nil || strings.HasPrefix(pg.Code, "23") || strings.HasPrefix(pg.Code, "P0") ||
		json.Unmarshal(bodyWithVectors(d), &values) != nil {
		return errors.New(pg.Message)
	}

	if f.columns == nil {
		f.columns = slices.Clone(f.t.layout.Load().columns)
	}
	for i, c := range f.columns {
		value := values[c.Name]
		if value == nil {
			continue
		}
		if strings.ContainsRune(*value, 0) {
			return fmt.Errorf("column %s: %s (a NUL character)", quoteName(c.Name), pg.Message)
		}
		if c.Type == "text" {
			continue
		}

		err := f.t.exec(ctx, fmt.Sprintf(valueSQL, c.Unlimited, c.Type), *value)
		if own, ok := errors.AsType[*pgconn.PgError](err); ok && isBadRowError(err) {
			f.columns[0], f.columns[i] = c, f.columns[0]
			return fmt.Errorf("column %s: %s", quoteName(c.Name), own.Message)
		} else if err != nil {
			break
		}
	}
	return errors.New(pg.Message)
}
