package postgres_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// The server gets the roles and functions that each provider's servers have.
func TestCheck_FixesAreProviderSpecific(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()

	// Postgres 19 accepts this wal_level.
	s := startServerOfVersion(t, "18", map[string]string{"wal_level": "replica", "max_slot_wal_keep_size": "-1"})
	p := newCheckFixture(t, s.url("postgres"))
	p.runSQL(t, "ALTER ROLE "+p.role+" NOREPLICATION; CREATE ROLE rds_replication;")

	const (
		attribute = " REPLICATION;"
		aurora    = "CREATE FUNCTION aurora_version() RETURNS text LANGUAGE sql RETURN '16.4.0';"
	)

	for _, c := range []struct {
		name, role, more          string
		logical, keep, replicates string
	}{
		{
			"not known", "nobody_knows", "", "ALTER SYSTEM SET wal_level = 'logical';",
			"ALTER SYSTEM SET max_slot_wal_keep_size", attribute,
		},
		{
			"RDS", "rds_superuser", "", "rds.logical_replication = 1 in the parameter group of the instance",
			"= 51200 in the parameter group of the instance", "GRANT rds_replication TO",
		},
		{
			"Aurora", "rds_superuser", aurora, "rds.logical_replication = 1 in the parameter group of the cluster",
			"parameter group of the cluster", "GRANT rds_replication TO",
		},
		{"Cloud SQL", "cloudsqlsuperuser", "", "cloudsql.logical_decoding = on", "database flag", attribute},
		{
			"Azure", "azure_pg_admin", "", "wal_level = 'logical' under Server parameters",
			"Azure drops an inactive slot", attribute,
		},
		{"Neon", "neon_superuser", "", "settings of the project", "40 hours", attribute},
		{"Supabase", "supabase_admin", "", "postgres-config", "postgres-config", attribute},
		{"CloudNativePG", "streaming_replica", "", "spec.postgresql.parameters", "spec.postgresql.parameters", attribute},
	} {
		t.Run(c.name, func(t *testing.T) {
			p.runSQL(t, "CREATE ROLE "+c.role+"; "+c.more)
			defer p.runSQL(t, "DROP ROLE "+c.role+"; DROP FUNCTION IF EXISTS aurora_version;")

			texts := map[string]string{}
			for _, f := range p.check(t) {
				texts[f.ID] += f.What + ": " + f.Fix
			}

			for id, want := range map[string]string{"P02": c.logical, "P20": c.keep, "P04": c.replicates} {
				if !strings.Contains(texts[id], want) {
					t.Errorf("%s: got %q, want %q in it", id, texts[id], want)
				}
			}
			got := texts["P02"] + texts["P20"]
			if strings.Count(got, "docs/get-started/hosted.md") != 2 ||
				strings.Contains(got, "ALTER SYSTEM") != (c.name == "not known") {
				t.Errorf("got %q, want the page of the manual, and ALTER SYSTEM only where it may work", got)
			}
		})
	}

	t.Run("Patroni", func(t *testing.T) {
		if got := p.findingsWithFix(t, "P36"); len(got) > 0 {
			t.Errorf("got %+v without Patroni, want nothing", got)
		}

		connectTo(t, s.url("template1")+"?application_name=Patroni%20heartbeat")
		got := p.requireProblem(t, fails, "P02", "replica").Fix
		if !strings.HasPrefix(got, "patronictl edit-config --pg 'wal_level=logical' #") {
			t.Errorf("got %q, want the command of Patroni", got)
		}

		want := fmt.Sprintf(`: slots: {%s: {type: logical, database: "postgres", plugin: pgoutput}}`, p.cfg.Slot)
		if query(t, p.adminURL, "SELECT current_setting('server_version_num')::int >= 170000") == "t" {
			want = fmt.Sprintf(`ignore_slots: [{name: %s, type: logical, database: "postgres", plugin: pgoutput}]`, p.cfg.Slot)
		}
		if got := p.findingsWithFix(t, "P36"); len(got) != 1 || !strings.Contains(got[0].Fix, want) {
			t.Errorf("got %+v, want %s", got, want)
		}
	})
}

func TestCheck_DetectsStandbyMissingFromURL(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, nil)
	p := newCheckFixture(t, s.url("postgres"))
	version, err := strconv.Atoi(query(t, p.adminURL, "SHOW server_version_num"))
	if err != nil {
		t.Fatal(err)
	}

	advises := func() bool { return len(p.findingsWithFix(t, "P22"))+len(p.findingsWithFix(t, "P23")) > 0 }
	defer connectAsReplica(t, p.adminURL, "database")()
	if advises() {
		t.Error("got advice about a failover, want none for another reader of logical changes")
	}

	p.runSQL(t, "SELECT pg_create_physical_replication_slot('standby');")
	if !advises() {
		t.Error("got no advice about a failover, want some for a standby with a slot")
	}

	p.runSQL(t, "SELECT pg_drop_replication_slot('standby');")
	defer connectAsReplica(t, p.adminURL, "true")()
	if got, want := advises(), version < 170000; got != want {
		t.Errorf("a standby without a slot: got advice %t, want %t", got, want)
	}
}

func TestCheck_WarnsOfExpiringPasswordAndFailsOnExpiredOne(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, nil, "host all postgres_cdc 127.0.0.1/32 scram-sha-256")
	p := newCheckFixture(t, s.url("postgres"))
	p.cfg.Password = "staple"

	expire := func(in string) {
		p.runSQL(t, fmt.Sprintf("SELECT format('ALTER ROLE %s PASSWORD ''staple'' VALID UNTIL %%L', now() + '%s') \\gexec", p.role, in))
	}

	expire("90 days")
	p.requireNoProblems(t)

	expire("3 days 30 minutes")
	p.runSQL(t, p.requireProblem(t, warns, "P04", "expires in 72 hours").Fix)
	p.requireNoProblems(t)

	expire("-1 day")
	_, fix, _ := strings.Cut(p.requireProblem(t, fails, "P04", "has expired").Fix, "if it has expired: ")
	p.runSQL(t, fix)
	p.requireNoProblems(t)
}

func TestCheck_SuggestsGrantsThatLetRoleAddNewTablesToPublication(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	app := p.database + "_app"
	p.runSQL(t, fmt.Sprintf(`CREATE ROLE %[1]s; GRANT CREATE ON SCHEMA public TO %[1]s;
		REVOKE CREATE ON DATABASE %[2]s FROM %[3]s;
		ALTER TABLE products OWNER TO postgres;
		CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root = true);`, app, p.database, p.role))
	t.Cleanup(func() { p.runSQL(t, fmt.Sprintf("DROP OWNED BY %s CASCADE; DROP ROLE %[1]s;", app)) })

	if got := p.findingsWithFix(t, "P37"); len(got) != 1 || strings.Contains(got[0].Fix, `GRANT "postgres"`) {
		t.Errorf("got %+v, want a hint that makes the role no superuser", got)
	}

	p.runSQL(t, "ALTER TABLE products OWNER TO "+app)
	hints := p.findingsWithFix(t, "P37")
	if len(hints) != 1 || hints[0].Severity != kafkasync.SeverityOK {
		t.Fatalf("got %+v, want one hint", hints)
	}

	p.runSQL(t, hints[0].Fix+"\nSET ROLE "+app+"; CREATE TABLE later (id int PRIMARY KEY);")
	p.rules.payload["public.later"] = nil
	got := p.passedCheckText(t, "P08")
	if !strings.Contains(got, "which kafkasync will add") || len(p.findingsWithFix(t, "P37")) > 0 {
		t.Errorf("got %q and %+v, want the new table added without a hint", got, p.findingsWithFix(t, "P37"))
	}
	p.runSQL(t, "SET ROLE "+p.role+"; ALTER PUBLICATION shop ADD TABLE later;")
}
