package postgres

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
)

// columnTypes returns the column types by name, as the WAL decoder reports them.
func (t *table) columnTypes(ctx context.Context, conn *pgx.Conn) (map[string]source.Type, error) {
	var made []uint32
	for i := range t.Columns {
		if oid := t.Columns[i].TypeOID; oid >= firstUserTypeOID {
			made = append(made, oid)
		}
	}
	bases, err := baseTypes(ctx, conn, made)
	if err != nil {
		return nil, err
	}
	types := map[string]source.Type{}
	for i := range t.Columns {
		a := &t.Columns[i]
		var precision, scale int
		// precision and scale stay 0 unless the type is numeric(p,s).
		_, _ = fmt.Sscanf(a.TypeName, "numeric(%d,%d)", &precision, &scale)
		types[a.Name] = pgoutput.TypeOf(cmp.Or(bases[a.TypeOID].oid, a.TypeOID), precision, scale)
	}
	return types, nil
}
