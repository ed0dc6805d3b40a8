package postgres

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync/source"
)

// keepLookup is how long a lookup keeps its connection for the next query.
const keepLookup = time.Second

// lookup implements pgoutput.Catalog and pgoutput.Transactions with a live server. It connects when it has a query. Queries are rare, and a
// connection that is idle for days would only break. But thousands may follow each other: over a new connection, the server describes a table
// again before the first row of each partition. So the connection is kept for a moment.
type lookup struct {
	conn *pgx.ConnConfig
	keys *keyOrders // nil: no key is remembered

	mu   sync.Mutex
	kept *pgx.Conn   // nil: the next query connects
	end  *time.Timer // closes kept
}

// ask calls query with a connection, and a context that ends after queryTimeout. If query fails over a connection that was kept, ask calls it
// again over a new one: the server may have closed the other.
func (l *lookup) ask(ctx context.Context, query func(context.Context, *pgx.Conn) error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.kept != nil {
		if err := l.askKept(ctx, query); err == nil || ctx.Err() != nil {
			return err
		}
	}
	conn, err := connect(ctx, l.conn)
	if err != nil {
		return err
	}
	l.kept, l.end = conn, time.AfterFunc(keepLookup, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.hangUp(ctx)
	})
	return l.askKept(ctx, query)
}

func (l *lookup) askKept(ctx context.Context, query func(context.Context, *pgx.Conn) error) error {
	limited, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	err := query(limited, l.kept)
	if err != nil {
		l.hangUp(ctx)
		return err
	}
	l.end.Reset(keepLookup)
	return nil
}

// hangUp closes the connection that is kept.
func (l *lookup) hangUp(ctx context.Context) {
	if l.kept != nil {
		hangUp(ctx, l.kept)
		l.end.Stop()
		l.kept = nil
	}
}

func (l *lookup) Describe(ctx context.Context, oid uint32) (source.Definition, error) {
	t := &table{heap: heap{OID: oid}}
	if err := l.ask(ctx, t.addDetails); err != nil {
		return source.Definition{}, err
	}
	return source.Definition{Columns: attributeNames(t.Columns), PrimaryKey: t.primaryKey()}, nil
}

func (l *lookup) Textual(ctx context.Context, oid uint32) (textual bool, err error) {
	err = l.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		found, err := baseTypes(ctx, conn, []uint32{oid})
		textual = found[oid].textual
		return err
	})
	return textual, err
}

func (l *lookup) LastKey(table uint32, fits func([]string) bool) []string {
	return l.keys.of(table, fits)
}

// rolledBackSQL completes each id to 64 bits with those of the newest transaction, which is less than 2^31 away. A savepoint of a transaction that
// is still becoming visible is in progress.
const rolledBackSQL = `SELECT coalesce(bool_or(coalesce(pg_xact_status((newest + ((id - newest + 2147483648) & 4294967295) - 2147483648)::text::xid8), 'aborted') = 'aborted'), false)
	FROM unnest($1::bigint[]) id, (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS newest) now`

func (l *lookup) RolledBack(ctx context.Context, ids []uint32) (rolledBack bool, err error) {
	wide := make([]int64, len(ids))
	for i, id := range ids {
		wide[i] = int64(id)
	}
	err = l.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return classify(conn.QueryRow(ctx, rolledBackSQL, wide).Scan(&rolledBack), "checking which savepoints were rolled back")
	})
	return rolledBack, err
}

// Describe implements source.Describer.
func (s *Source) Describe(ctx context.Context, names []string) (map[string]source.Description, error) {
	conn, err := connect(ctx, s.conn)
	if err != nil {
		return nil, err
	}
	defer hangUp(ctx, conn)
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	found, err := tables(ctx, conn, func(name string) bool { return slices.Contains(names, name) })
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

func (t *table) describe() source.Description {
	d := source.Description{Definition: source.Definition{Columns: attributeNames(t.Columns), PrimaryKey: t.primaryKey()}, Forms: map[string]source.Form{}}
	for i := range t.Columns {
		d.Forms[t.Columns[i].Name] = t.Columns[i].form()
		if t.Columns[i].TypeOID == pgtype.BPCharOID {
			d.Padded = append(d.Padded, t.Columns[i].Name)
		}
	}
	return d
}

// form returns how the values of the column are printed. Of types that are rare in keys it returns FormUnknown.
func (a *attribute) form() source.Form {
	if a.Folds {
		return source.FormUnknown
	}
	switch a.TypeOID {
	case pgtype.Int2OID, pgtype.Int4OID:
		return source.FormInt
	case pgtype.Int8OID:
		return source.FormBigInt
	case pgtype.TextOID, pgtype.VarcharOID:
		return "text"
	case pgtype.BPCharOID: // "character(8)": the values are padded to their length
		return source.Form(a.TypeName)
	case pgtype.NumericOID: // "numeric(10,2)": the values have two decimals; without a scale, each has its own
		if _, scale, ok := strings.Cut(a.TypeName, ","); ok {
			return source.Form("numeric " + strings.TrimSuffix(scale, ")"))
		}
	case pgtype.UUIDOID, pgtype.ByteaOID, pgtype.DateOID, pgtype.BoolOID:
		return source.Form(a.TypeName)
	}
	return source.FormUnknown
}
