package postgres_test

// outcome is what a migration must leave in the pipeline's state.
type outcome string

const (
	nothing outcome = "nothing"
	gap     outcome = "a gap"
	notice  outcome = "a notice"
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
			gap,
		},
		{
			"a column that is added again", plainTable,
			steps("ALTER TABLE t DROP name", "ALTER TABLE t ADD name text DEFAULT 'x'"), gap,
		},
		{
			"swapped names", plainTable,
			steps("ALTER TABLE t RENAME name TO x; ALTER TABLE t RENAME price TO name; ALTER TABLE t RENAME x TO price"),
			gap,
		},
		{
			"a conversion within one type", plainTable,
			steps("ALTER TABLE t ALTER code TYPE int USING code * 2", "VACUUM FULL t"), gap,
		},
		{
			"a conversion after a reload", plainTable,
			steps("TRUNCATE t; INSERT INTO t VALUES (3, 13)", "ALTER TABLE t ALTER code TYPE int USING code * 2"),
			gap,
		},
		{
			"a conversion without a rewrite", plainTable + "ALTER TABLE t ALTER seen TYPE timestamp",
			steps("SET LOCAL TimeZone = 'UTC'; ALTER TABLE t ALTER seen TYPE timestamptz"), gap,
		},
		{"a renamed label", plainTable, steps("ALTER TYPE phase RENAME VALUE 'draft' TO 'new'"), gap},
		{
			"a label that is renamed back", plainTable,
			steps("ALTER TYPE phase RENAME VALUE 'draft' TO 'new'; ALTER TYPE phase RENAME VALUE 'new' TO 'draft'"),
			gap,
		},
		{
			"a label inside a domain and an array", plainTable + "ALTER TABLE t DROP phase, ADD past phases",
			steps("ALTER TYPE phase RENAME VALUE 'live' TO 'public'"), gap,
		},
		{
			"a dropped attribute", plainTable + "ALTER TABLE t ADD size size",
			steps("ALTER TYPE size DROP ATTRIBUTE width"), gap,
		},
		{"another key", plainTable, steps("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (code)"), gap},
		{"a longer key", plainTable, steps("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id, code)"), gap},
		{
			"another key under the old name", plainTable,
			steps("ALTER TABLE t DROP id, ADD PRIMARY KEY (code); ALTER TABLE t RENAME code TO id"), gap,
		},
		{
			"another order of the key", plainTable + "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id, code)",
			steps("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (code, id)"), gap,
		},
	}
}

func partitionMigrations() []migrationCase {
	return []migrationCase{
		{"VACUUM FULL with an empty partition", partitionedTable, steps("VACUUM (FULL, ANALYZE) t"), nothing},
		{"CLUSTER of a partition", partitionedTable, steps("CLUSTER low USING low_pkey"), nothing},
		{"TRUNCATE of the table", partitionedTable, steps("TRUNCATE t"), nothing},
		{"a reload of the table", partitionedTable, steps("TRUNCATE t", "INSERT INTO t VALUES (1), (21)"), nothing},
		{
			"a reload, and then a new column in all", partitionedTable,
			steps("TRUNCATE t; INSERT INTO t VALUES (1)", "ALTER TABLE t ADD color text"), nothing,
		},
		{"TRUNCATE of an empty partition", partitionedTable, steps("TRUNCATE high"), nothing},
		{"a dropped empty partition", partitionedTable, steps("DROP TABLE high"), nothing},
		{"a new partition that is filled", partitionedTable, steps(createNext + "; INSERT INTO t VALUES (31)"), nothing},
		{
			"an attached table that is filled later", partitionedTable,
			steps(attachSpare, "INSERT INTO t VALUES (31)"), nothing,
		},
		{
			"a partition as pg_partman makes it", partitionedTable,
			steps(likeNext+"; "+attachNext, "INSERT INTO t VALUES (31)"), nothing,
		},
		{
			"an attached table whose first row is rolled back", partitionedTable,
			steps(attachSpare, "BEGIN; INSERT INTO t VALUES (31); ROLLBACK"), nothing,
		},
		{
			"a table that is emptied and attached", partitionedTable,
			steps("INSERT INTO spare VALUES (31)", "DELETE FROM spare", attachSpare), nothing,
		},

		{"TRUNCATE of a partition", partitionedTable, steps("TRUNCATE low"), gap},
		{"TRUNCATE of a partitioned partition", partitionedTable, steps("TRUNCATE upper"), gap},
		{"TRUNCATE of all partitions by name", partitionedTable, steps("TRUNCATE low, middle, high"), gap},
		{"TRUNCATE beside a delete", partitionedTable, steps("DELETE FROM middle", "TRUNCATE low"), gap},
		{
			"a reload with an index", partitionedTable,
			steps("TRUNCATE low; INSERT INTO t VALUES (1); CREATE INDEX ON low (name)"), gap,
		},
		{
			"a reload with statistics", partitionedTable,
			steps("TRUNCATE low; INSERT INTO t VALUES (1)", "VACUUM ANALYZE low"), gap,
		},
		{
			"TRUNCATE of a partition that was empty before", partitionedTable,
			steps("INSERT INTO t VALUES (21)", "TRUNCATE high"), gap,
		},
		{
			"TRUNCATE of a new partition", partitionedTable,
			steps(createNext, "INSERT INTO t VALUES (31)", "TRUNCATE next"), gap,
		},
		{
			"TRUNCATE of a partition after one of the table", partitionedTable,
			steps("TRUNCATE t", "INSERT INTO t VALUES (1)", "TRUNCATE low"), gap,
		},
		{"an attached table with rows", partitionedTable, steps("INSERT INTO spare VALUES (31)", attachSpare), gap},
		{
			"an attached table with rows and later ones", partitionedTable,
			steps("INSERT INTO spare VALUES (31)", attachSpare, "INSERT INTO t VALUES (32)"), gap,
		},
		{
			"a table that is loaded and attached at once", partitionedTable,
			steps(likeNext+"; INSERT INTO next VALUES (31); "+attachNext, "INSERT INTO t VALUES (32)"), gap,
		},
		{
			"a table that is attached beside a TRUNCATE", partitionedTable,
			steps("INSERT INTO spare VALUES (31)", "TRUNCATE t; "+attachSpare), gap,
		},
		{
			"an attached table with a partition of its own", partitionedTable,
			steps(likeNext+" PARTITION BY RANGE (id); CREATE TABLE leaf PARTITION OF next DEFAULT; INSERT INTO next VALUES (31)",
				attachNext),
			gap,
		},
		{
			"a partition that left and came back", partitionedTable,
			steps("ALTER TABLE t DETACH PARTITION low; DELETE FROM low; ALTER TABLE t ATTACH PARTITION low FOR VALUES FROM (0) TO (10)"),
			gap,
		},
		{
			"an unlogged load", partitionedTable,
			steps("ALTER TABLE high SET UNLOGGED", "INSERT INTO t VALUES (21)", "ALTER TABLE high SET LOGGED"), gap,
		},
		{
			"a conversion in all partitions", partitionedTable,
			steps("ALTER TABLE t ALTER name TYPE text USING upper(name)"), gap,
		},

		{"a detached partition", partitionedTable, steps("ALTER TABLE t DETACH PARTITION low"), notice},
		{"DETACH CONCURRENTLY", partitionedTable, steps("ALTER TABLE t DETACH PARTITION low CONCURRENTLY"), notice},
		{"a dropped partition", partitionedTable, steps("DROP TABLE upper"), notice},
		{
			"a dropped partition that was empty before", partitionedTable,
			steps("INSERT INTO t VALUES (21)", "DROP TABLE high"), notice,
		},
		{
			"a partition that comes and goes", partitionedTable,
			steps(createNext + "; INSERT INTO t VALUES (31); COMMIT; DROP TABLE next"), notice,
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
			steps("ALTER TABLE t ALTER code TYPE int USING code * 2", "REPACK (CONCURRENTLY) t"), gap,
		},
		{"REPACK of a partition", partitionedTable, steps("REPACK low"), nothing},
		{"a concurrent REPACK of a partition", partitionedTable, steps("REPACK (CONCURRENTLY) low"), gap},
	}
}
