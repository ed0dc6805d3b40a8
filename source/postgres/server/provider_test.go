package server

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestSettingAdvice_AvoidsAlterSystemWhereItHasNoEffect(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn, err := pgx.Connect(t.Context(), devtest.Database(t))
	if err != nil {
		t.Fatal(err)
	}
	defer Close(t.Context(), conn)

	facts, err := Inspect(t.Context(), conn)
	if err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		facts Facts
		want  string
	}{
		"on the command line, where test servers have their port": {facts, "set port = 1 on the command line"},
		"refused": {Facts{noAlterSystem: true}, "set port = 1 in the server's configuration file"},
		"with the roles of a dump of RDS": {
			Facts{providerRoles: []string{"rds_superuser"}, Superuser: true}, "ALTER SYSTEM SET port",
		},
	} {
		if got := c.facts.adviseSettingChange(setting{name: "port", value: "1"}).Text.String(); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestLoginError_GivesRDSOrAzureAdviceDependingOnHostName(t *testing.T) {
	const (
		hba    = `no pg_hba.conf entry for host "10.0.0.1"`
		noRole = `role "cdc" does not exist`
	)

	for _, c := range []struct{ host, message, want string }{
		{
			"shop.abc.eu-west-1.rds.amazonaws.com", noRole,
			`CREATE ROLE "cdc" LOGIN PASSWORD '...'; GRANT rds_replication TO "cdc";`,
		},
		{"shop.postgres.database.azure.com", hba, "Azure: allow this machine through the server's firewall"},
		{"db", hba, "10.0.0.1/32 scram-sha-256 # on a managed server, see docs/get-started/hosted.md"},
	} {
		got := loginFault(&pgconn.PgError{Code: "28000", Message: c.message}, &pgconn.Config{Host: c.host, User: "cdc"}).Fix
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q in it", c.host, got, c.want)
		}
	}
}
