package postgres_test

// outcome is what a migration must leave in the pipeline's state.
type outcome string

const (
	nothing outcome = "nothing"
	sent    outcome = "a backfill of partitions"
	// sentIfSeen depends on whether the rows were written before the look at the catalog.
	sentIfSeen outcome = "nothing, or a backfill of partitions"
	routine    outcome = "a routine gap"
	unguarded  outcome = "an unguarded gap"
	guarded    outcome = "a guarded gap"
)

// migrationCase runs in a schema of its own, whose table t is captured.
type migrationCase struct {
	name   string
	schema string
	steps  []string // each is one transaction
	want   outcome
}

const (
	plainTable = `CREATE TYPE phase AS ENUM ('draft', 'live'); CREATE DOMAIN phases AS phase[];
		CREATE TYPE size AS (width int, height int);
		CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL, name varchar(20), price numeric(8,2),
			seen timestamp(3), phase phase);
		INSERT INTO t VALUES (1, 11, 'a', 1, now(), 'draft'), (2, 12, 'b', 2, now(), 'live');`

	// The partitions low and middle have rows, and high has none. The table spare is no partition.
	partitionedTable = `CREATE TABLE t (id int PRIMARY KEY, name text) PARTITION BY RANGE (id);
		CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10);
		CREATE TABLE upper PARTITION OF t FOR VALUES FROM (10) TO (30) PARTITION BY RANGE (id);
		CREATE TABLE middle PARTITION OF upper FOR VALUES FROM (10) TO (20);
		CREATE TABLE high PARTITION OF upper FOR VALUES FROM (20) TO (30);
		INSERT INTO t VALUES (1, 'a'), (2, 'b'), (11, 'c');
		CREATE TABLE spare (LIKE t INCLUDING ALL);`

	attachSpare = "ALTER TABLE t ATTACH PARTITION spare FOR VALUES FROM (30) TO (40)"
	createNext  = "CREATE TABLE next PARTITION OF t FOR VALUES FROM (30) TO (40)"
	likeNext    = "CREATE TABLE next (LIKE t INCLUDING ALL)"
	attachNext  = "ALTER TABLE t ATTACH PARTITION next FOR VALUES FROM (30) TO (40)"
)

func steps(statements ...string) []string { return statements }

func columnMigrations() []migrationCase {
	return []migrationCase{
		{
			"an index, a constraint and a comment", plainTable,
			steps("CREATE UNIQUE INDEX ON t (code)", "ALTER TABLE t ADD CHECK (id > 0); COMMENT ON TABLE t IS 'x'"),
			nothing,
		},
		{
			"a default and NOT NULL", plainTable,
			steps("ALTER TABLE t ALTER name SET DEFAULT 'x', ALTER name SET NOT NULL, ALTER code DROP NOT NULL"),
			nothing,
		},
		{
			"renamed columns", plainTable,
			steps("ALTER TABLE t RENAME name TO title", "ALTER TABLE t RENAME id TO product_id"), nothing,
		},
		{"a dropped column", plainTable, steps("ALTER TABLE t DROP name"), nothing},
		{
			"a new column with a default", plainTable,
			steps("ALTER TABLE t ADD color text DEFAULT 'red'", "VACUUM FULL t"), nothing,
		},
		{"a restated type", plainTable, steps("ALTER TABLE t ALTER name TYPE varchar(20)"), nothing},
		{
			"wider types", plainTable,
			steps("ALTER TABLE t ALTER name TYPE varchar(50), ALTER price TYPE numeric(12,2), ALTER seen TYPE timestamp",
				"ALTER TABLE t ALTER name TYPE text"),
			nothing,
		},
		{
			"a new label and a renamed enum", plainTable,
			steps("ALTER TYPE phase ADD VALUE 'review' BEFORE 'live'", "ALTER TYPE phase RENAME TO stage"), nothing,
		},
		{
			"a new index for the same key", plainTable,
			steps("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id)"), nothing,
		},
		{
			"renumbered labels", plainTable,
			steps(`DO $$ BEGIN FOR n IN 1..30 LOOP
				EXECUTE format('ALTER TYPE phase ADD VALUE %L BEFORE %L', n, 'live'); END LOOP; END $$`),
			nothing,
		},
		{
			"the default precision of a timestamp", plainTable + "ALTER TABLE t ALTER seen TYPE timestamp",
			steps("ALTER TABLE t ALTER seen TYPE timestamp(6)"), nothing,
		},
		{
			"new columns that rewrite the table", plainTable,
			steps("ALTER TABLE t ADD token uuid NOT NULL DEFAULT gen_random_uuid(), ADD position serial",
				"ALTER TABLE t ADD twice int GENERATED ALWAYS AS (2 * code) STORED"),
			nothing,
		},
		{"CLUSTER", plainTable, steps("CLUSTER t USING t_pkey"), nothing},
		{
			"a new column and a reload", plainTable,
			steps("ALTER TABLE t ADD color text; TRUNCATE t; INSERT INTO t VALUES (3, 13)"), nothing,
		},
		{
			"a reload, and then a new column", plainTable,
			steps("TRUNCATE t; INSERT INTO t VALUES (3, 13)", "ALTER TABLE t ADD color text"), nothing,
		},
		{
			"a renamed input of an expression",
			plainTable + "ALTER TABLE t ADD twice int GENERATED ALWAYS AS (2 * code) STORED",
			steps("ALTER TABLE t RENAME code TO number"), nothing,
		},
		{
			"a converted column of an empty table", "CREATE TABLE t (id int PRIMARY KEY, code int)",
			steps("ALTER TABLE t ALTER code TYPE text"), nothing,
		},

		{
			"a replaced column", plainTable,
			steps("ALTER TABLE t ADD next text; UPDATE t SET next = upper(name)",
				"ALTER TABLE t DROP name", "ALTER TABLE t RENAME next TO name"),
			unguarded,
		},
		{
			"a column that is added again", plainTable,
			steps("ALTER TABLE t DROP name", "ALTER TABLE t ADD name text DEFAULT 'x'"), unguarded,
		},
		{
			"swapped names", plainTable,
			steps("ALTER TABLE t RENAME name TO x; ALTER TABLE t RENAME price TO name; ALTER TABLE t RENAME x TO price"),
			unguarded,
		},
		{
			"a conversion within one type", plainTable,
			steps("ALTER TABLE t ALTER code TYPE int USING code * 2", "VACUUM FULL t"), unguarded,
		},
		{
			"a conversion after a reload", plainTable,
			steps("TRUNCATE t; INSERT INTO t VALUES (3, 13)", "ALTER TABLE t ALTER code TYPE int USING code * 2"),
			unguarded,
		},
		{
			"a conversion without a rewrite", plainTable + "ALTER TABLE t ALTER seen TYPE timestamp",
			steps("SET LOCAL TimeZone = 'UTC'; ALTER TABLE t ALTER seen TYPE timestamptz"), unguarded,
		},
		{
			"a conversion beside a new column", plainTable,
			steps("ALTER TABLE t ADD position serial, ALTER code TYPE int USING code * 2"), unguarded,
		},
		{
			"swapped labels", plainTable,
			steps(`ALTER TYPE phase RENAME VALUE 'draft' TO 'x'; ALTER TYPE phase RENAME VALUE 'live' TO 'draft';
				ALTER TYPE phase RENAME VALUE 'x' TO 'live'`),
			unguarded,
		},
		{"a renamed label", plainTable, steps("ALTER TYPE phase RENAME VALUE 'draft' TO 'new'"), unguarded},
		{
			"a label inside a domain and an array", plainTable + "ALTER TABLE t DROP phase, ADD past phases",
			steps("ALTER TYPE phase RENAME VALUE 'live' TO 'public'"), unguarded,
		},
		{
			"a dropped attribute", plainTable + "ALTER TABLE t ADD size size",
			steps("ALTER TYPE size DROP ATTRIBUTE width"), unguarded,
		},
		{"another key", plainTable, steps("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (code)"), unguarded},
		{"a longer key", plainTable, steps("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id, code)"), unguarded},
		{
			"another key under the old name", plainTable,
			steps("ALTER TABLE t DROP id, ADD PRIMARY KEY (code); ALTER TABLE t RENAME code TO id"), unguarded,
		},
		{
			"another order of the key", plainTable + "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id, code)",
			steps("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (code, id)"), unguarded,
		},
	}
}

func partitionMigrations() []migrationCase {
	return []migrationCase{
		{"VACUUM FULL with an empty partition", partitionedTable, steps("VACUUM (FULL, ANALYZE) t"), nothing},
		{"CLUSTER of a partition", partitionedTable, steps("CLUSTER low USING low_pkey"), nothing},
		{"TRUNCATE of the table", partitionedTable, steps("TRUNCATE t"), nothing},
		{"a reload of the table", partitionedTable, steps("TRUNCATE t", "INSERT INTO t VALUES (1), (21)"), sentIfSeen},
		{
			"a reload, and then a new column in all", partitionedTable,
			steps("TRUNCATE t; INSERT INTO t VALUES (1)", "ALTER TABLE t ADD color text"), unguarded,
		},
		{"TRUNCATE of an empty partition", partitionedTable, steps("TRUNCATE high"), nothing},
		{"a dropped empty partition", partitionedTable, steps("DROP TABLE high"), nothing},
		{"a new partition that is filled", partitionedTable, steps(createNext + "; INSERT INTO t VALUES (31)"), sent},
		{
			"an attached table that is filled later", partitionedTable,
			steps(attachSpare, "INSERT INTO t VALUES (31)"), sentIfSeen,
		},
		{
			"a partition as pg_partman makes it", partitionedTable,
			steps(likeNext+"; "+attachNext, "INSERT INTO t VALUES (31)"), sentIfSeen,
		},
		{
			"an attached table whose first row is rolled back", partitionedTable,
			steps(attachSpare, "BEGIN; INSERT INTO t VALUES (31); ROLLBACK"), sentIfSeen,
		},
		{
			"a table that is emptied and attached", partitionedTable,
			steps("INSERT INTO spare VALUES (31)", "DELETE FROM spare", attachSpare), sentIfSeen,
		},

		{"TRUNCATE of a partition", partitionedTable, steps("TRUNCATE low"), guarded},
		{"TRUNCATE of a partitioned partition", partitionedTable, steps("TRUNCATE upper"), guarded},
		{"TRUNCATE of all partitions by name", partitionedTable, steps("TRUNCATE low, middle, high"), guarded},
		{"TRUNCATE beside a delete", partitionedTable, steps("DELETE FROM middle", "TRUNCATE low"), guarded},
		{
			"a reload with an index", partitionedTable,
			steps("TRUNCATE low; INSERT INTO t VALUES (1); CREATE INDEX ON low (name)"), guarded,
		},
		{
			"a reload with statistics", partitionedTable,
			steps("TRUNCATE low; INSERT INTO t VALUES (1)", "VACUUM ANALYZE low"), guarded,
		},
		{
			"TRUNCATE of a partition that was empty before", partitionedTable,
			steps("INSERT INTO t VALUES (21)", "TRUNCATE high"), guarded,
		},
		{
			"TRUNCATE of a new partition", partitionedTable,
			steps(createNext, "INSERT INTO t VALUES (31)", "TRUNCATE next"), guarded,
		},
		{
			"TRUNCATE of a partition after one of the table", partitionedTable,
			steps("TRUNCATE t", "INSERT INTO t VALUES (1)", "TRUNCATE low"), guarded,
		},
		{"an attached table with rows", partitionedTable, steps("INSERT INTO spare VALUES (31)", attachSpare), sent},
		{
			"an attached table with rows and later ones", partitionedTable,
			steps("INSERT INTO spare VALUES (31)", attachSpare, "INSERT INTO t VALUES (32)"), sent,
		},
		{
			"a table that is loaded and attached at once", partitionedTable,
			steps(likeNext+"; INSERT INTO next VALUES (31); "+attachNext, "INSERT INTO t VALUES (32)"), sent,
		},
		{
			"a table that is attached beside a TRUNCATE", partitionedTable,
			steps("INSERT INTO spare VALUES (31)", "TRUNCATE t; "+attachSpare), sent,
		},
		{
			"an attached table with a partition of its own", partitionedTable,
			steps(likeNext+" PARTITION BY RANGE (id); CREATE TABLE leaf PARTITION OF next DEFAULT; INSERT INTO next VALUES (31)",
				attachNext),
			sent,
		},
		{
			"a partition that left and came back", partitionedTable,
			steps("ALTER TABLE t DETACH PARTITION low; DELETE FROM low; ALTER TABLE t ATTACH PARTITION low FOR VALUES FROM (0) TO (10)"),
			guarded,
		},
		{
			"an unlogged load", partitionedTable,
			steps("ALTER TABLE low SET UNLOGGED", "INSERT INTO t VALUES (3)", "ALTER TABLE low SET LOGGED"), guarded,
		},
		{
			"an unlogged load after a TRUNCATE of the table", partitionedTable,
			steps("TRUNCATE t; ALTER TABLE low SET UNLOGGED; INSERT INTO t VALUES (3); ALTER TABLE low SET LOGGED"), sent,
		},
		{
			"a TRUNCATE of a partition inside a reload", partitionedTable,
			steps("TRUNCATE t; INSERT INTO t VALUES (3); TRUNCATE low; INSERT INTO t VALUES (4)"), unguarded,
		},
		{
			"a load in a savepoint", partitionedTable,
			steps("BEGIN; "+likeNext+"; SAVEPOINT s; INSERT INTO next VALUES (31); RELEASE s; "+attachNext+"; COMMIT",
				"INSERT INTO t VALUES (32)"),
			sent,
		},
		{
			"a table that is loaded, clustered and attached", partitionedTable,
			steps("INSERT INTO spare VALUES (31)", "CLUSTER spare USING spare_pkey", attachSpare, "INSERT INTO t VALUES (32)"),
			sent,
		},
		{
			"a TRUNCATE in the savepoint of the attach", partitionedTable,
			steps("BEGIN; SAVEPOINT s; " + attachSpare + "; INSERT INTO t VALUES (31); TRUNCATE spare; RELEASE s; COMMIT"),
			guarded,
		},
		{
			"a conversion in all partitions", partitionedTable,
			steps("ALTER TABLE t ALTER name TYPE text USING upper(name)"), guarded,
		},

		{"a detached partition", partitionedTable, steps("ALTER TABLE t DETACH PARTITION low"), routine},
		{"DETACH CONCURRENTLY", partitionedTable, steps("ALTER TABLE t DETACH PARTITION low CONCURRENTLY"), routine},
		{"a dropped partition", partitionedTable, steps("DROP TABLE upper"), routine},
		{
			"a dropped partition that was empty before", partitionedTable,
			steps("INSERT INTO t VALUES (21)", "DROP TABLE high"), routine,
		},
		{
			"a partition that comes and goes", partitionedTable,
			steps(createNext + "; INSERT INTO t VALUES (31); COMMIT; DROP TABLE next"), routine,
		},
	}
}

// repackMigrations need Postgres 19. REPACK (CONCURRENTLY) gives each row a new xmin.
func repackMigrations() []migrationCase {
	return []migrationCase{
		{"REPACK", plainTable, steps("REPACK t"), nothing},
		{"a concurrent REPACK", plainTable, steps("REPACK (CONCURRENTLY) t"), nothing},
		{
			"a conversion before a concurrent REPACK", plainTable,
			steps("ALTER TABLE t ALTER code TYPE int USING code * 2", "REPACK (CONCURRENTLY) t"), unguarded,
		},
		{"REPACK of a partition", partitionedTable, steps("REPACK low"), nothing},
		{"a concurrent REPACK of a partition", partitionedTable, steps("REPACK (CONCURRENTLY) low"), guarded},
	}
}
