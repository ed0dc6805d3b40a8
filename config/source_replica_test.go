package config_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

func TestParse_ReplicaURLInheritsPrimaryPasswordAndParameters(t *testing.T) {
	for source, want := range map[string]string{
		"postgres: {url: 'postgres://cdc@db/shop', password: Za1}": " ",
		"postgres: {url: 'postgres://cdc@db/shop?sslmode=verify-full&options=-c%20a&target_session_attrs=primary', password: Za1, " +
			"read_url: 'postgres://cdc@r/shop'}": "postgres://cdc@r/shop?sslmode=verify-full&options=-c%20a Za1",
		"postgres: {url: 'postgres://cdc:Za%31@db/shop?sslmode=verify-full&sslrootcert=ca', " +
			"read_url: 'postgres://cdc@r/shop?sslmode=verify-ca'}": "postgres://cdc@r/shop?sslmode=verify-ca&sslrootcert=ca Za1",
		"postgres: {url: 'postgres://cdc@db/shop?ssl=true', read_url: 'postgres://cdc@r/shop?sslmode=verify-full'}": "postgres://cdc@r/shop?sslmode=verify-full ",
		"postgres: {url: 'postgres://cdc@db/shop?sslmode=verify-full', read_url: 'postgres://cdc@r/shop?ssl=true'}": "postgres://cdc@r/shop?sslmode=verify-full ",
		"postgres: {url: 'postgres://cdc@db/shop?sslmode=disable', read_url: 'postgres://cdc@r/shop'}":              "postgres://cdc@r/shop ",
		"mysql: {url: 'mysql://cdc@db/?tls=verify-ca', read_url: 'mysql://cdc@r/?ssl_cert=c&ssl_key=k'}":            "mysql://cdc@r/?ssl-cert=c&ssl-key=k&tls=verify-ca ",
		"mariadb: {url: 'mysql://cdc@db/?tls=required', password: Za1, read_url: 'mysql://ro:Zb1@r/'}":              "mysql://ro:Zb1@r/?tls=required Zb1",
		"mysql: {url: 'mysql://cdc:Za1@db/?tls=verify-ca&ssl-ca=ca', read_url: 'mysql://cdc@r/?tls=required'}":      "mysql://cdc@r/?tls=required Za1",
	} {
		c := mustParse(t, withIAM("config: {}", source))
		p := c.Pipelines[0]
		expect(t, source, cmp.Or(p.Postgres.ReadURL, p.MySQL.ReadURL)+" "+cmp.Or(p.Postgres.ReadPassword, p.MySQL.ReadPassword), want)
		expect(t, "the printed secret", leak(fmt.Sprintf("%v %+v %#v", c, p, p)), "")
	}
}

func TestParse_InvalidReplicaURLErrorHidesPassword(t *testing.T) {
	for source, want := range map[string]string{
		"postgres: {url: 'postgres://cdc@db/shop', read_url: 'postgres://cdc:Za1@r/'}":               "names no database",
		"mysql: {url: 'mysql://cdc@db/', read_url: 'postgres://cdc:Za1@r/shop'}":                     "a different type of database",
		"mysql: {url: 'mysql://cdc@db/', aws_iam_region: eu-west-1, read_url: 'mysql://cdc:Za1@r/'}": "read_url has a password",
	} {
		_, err := config.Parse("kafkasync.yaml", []byte(withIAM("config: {}", source)), env())
		if err == nil || !strings.Contains(err.Error(), want) || leak(err.Error()) != "" {
			t.Errorf("%s: got %v, want %q and no password", source, err, want)
		}
	}
}
