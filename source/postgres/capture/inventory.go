package capture

import (
	"context"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// tableInventory is the result of one catalog poll: all user tables of the database, and whether
// each is in the Postgres publication.
type tableInventory struct {
	publication *Publication // nil: there is none
	entries     []inventoryEntry
	version     string           // see queryCatalogVersion; read before all the rest
	storage     map[uint32]int64 // see migration.Catalog.Storage
	// unsettled makes the next poll examine all tables again.
	unsettled bool

	names, memberships map[string]*inventoryEntry // point into entries
}

// inventoryEntry is one user table, and whether it is in the publication, as seen by a catalog
// poll.
type inventoryEntry struct {
	OID        uint32
	Name       string
	Published  bool   // the server sends its changes
	Membership string // see publicationMembershipID; "" if it is not published
	// Shape is a hash of the table's keys, replica identity, columns and partitions. It detects
	// changes that affect whether the table can be published.
	Shape int64
}

// These queries list the tables. Their results change whenever a table changes, or enters or leaves
// the publication.
const (
	inventoryColumns = `SELECT c.oid, n.nspname, c.relname, coalesce(pr.oid, 0), `
	inventoryTables  = `
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	LEFT JOIN pg_publication_rel pr ON pr.prrelid = c.oid AND pr.prpubid = $1::oid`

	inventorySQL = inventoryColumns + `coalesce(pn.oid, 0)` + inventoryTables + `
	LEFT JOIN pg_publication_namespace pn ON pn.pnnspid = n.oid AND pn.pnpubid = $1::oid` +
		catalog.UserTablesWhereSQL + ` ORDER BY c.oid`

	// Postgres 14 has no schemas in publications.
	inventory14SQL = inventoryColumns + `0::oid` + inventoryTables + catalog.UserTablesWhereSQL + ` ORDER BY c.oid`

	// Oids below 16384 belong to the system. Temporary tables are left out because sessions create
	// and drop them all the time.
	shapesSQL = `SELECT coalesce(CASE WHEN c.relispartition THEN pg_partition_root(c.oid)::oid END, c.oid),
		hashtextextended(concat_ws(' ', c.oid, c.relreplident, c.relpersistence, c.relispartition, c.relnatts,
		i.indexrelid, i.indisprimary, i.indisreplident, i.indisvalid), 0),
		hashtextextended(concat_ws(' ', c.oid, c.xmin, i.indexrelid, i.indisprimary, i.indisreplident), 0)
	FROM pg_class c LEFT JOIN pg_index i ON i.indrelid = c.oid AND i.indisunique
	WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND c.oid >= 16384`
)

// catalogVersionSQL covers every catalog that an inventory is read from. DDL gives each row that it
// writes a new xmin, whereas VACUUM and ANALYZE keep it.
const (
	hashRowsSQL       = `SELECT sum(hashtext(xmin::text))`
	catalogVersionSQL = `WITH classes AS MATERIALIZED (` + hashRowsSQL + ` FILTER (WHERE relkind IN ('r', 'p') AND relpersistence <> 't') AS hash,
		array_agg(oid) FILTER (WHERE relpersistence = 't') AS temps FROM pg_class)
	SELECT concat_ws(' ', (SELECT hash FROM classes),
		(` + hashRowsSQL + ` FROM pg_index WHERE indisunique AND indrelid NOT IN (SELECT unnest(temps) FROM classes)),
		(` + hashRowsSQL + ` FROM pg_namespace), (` + hashRowsSQL + ` FROM pg_inherits WHERE inhrelid NOT IN (SELECT unnest(temps) FROM classes)),
		(` + hashRowsSQL + ` FROM pg_publication), (` + hashRowsSQL + ` FROM pg_publication_rel))`
	andSchemasVersionSQL = ` || ' ' || coalesce((` + hashRowsSQL + ` FROM pg_publication_namespace), 0)`
	andCitusVersionSQL   = ` || ' ' || coalesce((` + hashRowsSQL + ` FROM pg_catalog.pg_dist_partition), 0)`
)

// versionQuery is what a connection remembers about its last queryCatalogVersion.
type versionQuery struct{ sql, result string }

const (
	versionQueryKey = "catalog version" // in pgconn.PgConn.CustomData
	checkingVersion = "checking for schema changes"
)

// queryCatalogVersion returns a text that changes whenever a table or a publication does. With many
// tables, that takes a small part of the time of an inventory.
//
// It takes one statement while the catalog is unchanged: Citus cannot arrive without new tables.
func queryCatalogVersion(ctx context.Context, conn *pgx.Conn) (string, error) {
	memory := conn.PgConn().CustomData()

	last, known := memory[versionQueryKey].(versionQuery)
	if known {
		delete(memory, versionQueryKey) // the statement fails once Citus is gone

		version, err := server.QueryValue[string](ctx, conn, checkingVersion, last.sql)
		if err != nil {
			return "", err
		}
		if version == last.result {
			memory[versionQueryKey] = last
			return version, nil
		}
		last.result = version
	}

	sql, err := chooseCatalogVersionSQL(ctx, conn)
	if err == nil && sql != last.sql {
		last.sql = sql
		last.result, err = server.QueryValue[string](ctx, conn, checkingVersion, sql)
	}
	if err != nil {
		return "", err
	}

	memory[versionQueryKey] = last
	return last.result, nil
}

// chooseCatalogVersionSQL returns the statement for the catalogs that the server has.
func chooseCatalogVersionSQL(ctx context.Context, conn *pgx.Conn) (string, error) {
	release, err := server.QueryVersion(ctx, conn.PgConn())
	if err != nil {
		return "", server.Classify(err, checkingVersion)
	}

	hasCitus, err := catalog.HasCitus(ctx, conn)
	if err != nil {
		return "", err
	}

	sql := catalogVersionSQL
	if release >= publicationSchemasVersion {
		sql += andSchemasVersionSQL
	}
	if hasCitus {
		sql += andCitusVersionSQL
	}
	return sql, nil
}

// readTableInventory lists all user tables, and whether each is in the publication.
func readTableInventory(ctx context.Context, conn *pgx.Conn, publication string) (tableInventory, error) {
	version, err := queryCatalogVersion(ctx, conn)
	if err != nil {
		return tableInventory{}, err
	}
	return readInventoryUnlessCurrent(ctx, conn, publication, version, nil)
}

// readInventoryUnlessCurrent returns the inventory for a version of the catalog that was just
// queried. It returns known if that has the same version. known may be nil.
func readInventoryUnlessCurrent(ctx context.Context, conn *pgx.Conn, publication, version string, known *tableInventory) (tableInventory, error) {
	if known != nil && known.version == version {
		inv := *known
		inv.unsettled = false
		return inv, nil
	}

	p, err := findPublication(ctx, conn, publication)
	if err != nil {
		return tableInventory{}, err
	}

	// Read before the entries, so that DDL between the two queries is not missed.
	shapes, storage, err := queryShapes(ctx, conn)
	if err != nil {
		return tableInventory{}, err
	}

	entries, err := queryInventoryEntries(ctx, conn, p)
	if err != nil {
		return tableInventory{}, server.Classify(err, "listing the tables")
	}

	inv := tableInventory{
		publication: p, entries: entries, version: version, storage: storage,
		names: make(map[string]*inventoryEntry, len(entries)), memberships: map[string]*inventoryEntry{},
	}
	for i, e := range entries {
		entries[i].Shape = shapes[e.OID]
		inv.names[e.Name] = &entries[i]
		if e.Published {
			inv.memberships[e.Membership] = &entries[i]
		}
	}
	return inv, nil
}

// queryShapes returns inventoryEntry.Shape and tableInventory.storage, by OID.
func queryShapes(ctx context.Context, conn *pgx.Conn) (shapes, storage map[uint32]int64, _ error) {
	rows, _ := conn.Query(ctx, shapesSQL) // ForEachRow returns the error

	shapes = map[uint32]int64{}
	storage = map[uint32]int64{}
	var table uint32
	var shapeHash, storageHash int64
	_, err := pgx.ForEachRow(rows, []any{&table, &shapeHash, &storageHash}, func() error {
		shapes[table] += shapeHash
		storage[table] += storageHash
		return nil
	})
	return shapes, storage, server.Classify(err, "checking for schema changes")
}

func queryInventoryEntries(ctx context.Context, conn *pgx.Conn, p *Publication) ([]inventoryEntry, error) {
	sql := inventory14SQL
	publication := uint32(0) // OID 0 matches no publication
	if p != nil {
		publication = p.OID
		if p.Server >= publicationSchemasVersion {
			sql = inventorySQL
		}
	}

	distributed, err := catalog.DistributedTables(ctx, conn)
	if err != nil {
		return nil, err
	}

	rows, _ := conn.Query(ctx, sql, publication) // CollectRows returns the error
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (e inventoryEntry, err error) {
		var member, schema uint32
		var in, name string
		if err := row.Scan(&e.OID, &in, &name, &member, &schema); err != nil {
			return e, err
		}

		e.Name = source.FullName(in, name)
		switch {
		case p == nil, distributed[e.OID]:
		case p.AllTables && member != 0: // excluded
		case member != 0:
			e.Membership = publicationMembershipID('t', member, e.OID, p.Version)
		case schema != 0:
			e.Membership = publicationMembershipID('s', schema, e.OID, p.Version)
		case p.AllTables:
			e.Membership = publicationMembershipID('a', p.OID, e.OID, p.Version)
		}
		e.Published = e.Membership != ""
		return e, nil
	})
}

// publicationMembershipID returns an ID for a table's current membership in the publication. If two
// catalog polls see the same ID, the table was published the whole time in between. The ID consists
// of:
//
//   - the OID that makes the table a member (of its pg_publication_rel row, its schema's row, or
//     the publication), which changes if the table is removed and added again;
//   - the OID of the table, which changes if the table is dropped and recreated;
//   - the version of the publication, which changes when its options are altered, because the
//     publication may have omitted operations between two polls.
func publicationMembershipID(addedAs byte, addedByOID, tableOID uint32, publicationVersion string) string {
	return string(addedAs) + strconv.FormatUint(uint64(addedByOID), 10) + "." + strconv.FormatUint(uint64(tableOID), 10) + "@" + publicationVersion
}

// membershipOf returns the publication membership ID in a captured table's stored ID.
func membershipOf(id string) string {
	membership, _, _ := strings.Cut(id, "[")
	return membership
}

// parseOIDFromCapturedTableID extracts the table's OID from source.Coverage.ID, the ID under which
// a captured table is stored. For t16411.16385@742["id"], it returns 16385.
func parseOIDFromCapturedTableID(id string) uint32 {
	_, digits, _ := strings.Cut(membershipOf(id), ".")
	digits, _, _ = strings.Cut(digits, "@")

	oid, err := strconv.ParseUint(digits, 10, 32)
	if err != nil {
		return 0 // no table has this OID
	}
	return uint32(oid)
}

// findIfStillInPublication returns the table whose publicationMembershipID is id. It returns nil if
// the table was since dropped or unpublished, or the publication's options have changed.
func (inv *tableInventory) findIfStillInPublication(id string) *inventoryEntry {
	return inv.memberships[id]
}

// byName returns the table of that name, or nil.
func (inv *tableInventory) byName(name string) *inventoryEntry { return inv.names[name] }

func (inv *tableInventory) hasTable(name string) bool { return inv.byName(name) != nil }
