package config_test

import (
	"cmp"
	"fmt"
	"testing"
)

func TestParse_ReplicaURLInheritsPrimaryPasswordAndParameters(t *testing.T) {
	for _, tt := range []struct{ source, wantURL, wantPassword string }{
		{source: "postgres: {url: 'postgres://cdc@db/shop', password: Za1}"},
		{
			source: "postgres: {url: 'postgres://cdc@db/shop?sslmode=verify-full&options=-c%20a" +
				"&target_session_attrs=primary', password: Za1, read_url: 'postgres://cdc@r/shop'}",
			wantURL:      "postgres://cdc@r/shop?sslmode=verify-full&options=-c%20a",
			wantPassword: "Za1",
		},
		{
			source: "postgres: {url: 'postgres://cdc:Za%31@db/shop?sslmode=verify-full&sslrootcert=ca', " +
				"read_url: 'postgres://cdc@r/shop?sslmode=verify-ca'}",
			wantURL:      "postgres://cdc@r/shop?sslmode=verify-ca&sslrootcert=ca",
			wantPassword: "Za1",
		},
		{
			source:  "postgres: {url: 'postgres://cdc@db/shop?ssl=true', read_url: 'postgres://cdc@r/shop?sslmode=verify-full'}",
			wantURL: "postgres://cdc@r/shop?sslmode=verify-full",
		},
		{
			source:  "postgres: {url: 'postgres://cdc@db/shop?sslmode=verify-full', read_url: 'postgres://cdc@r/shop?ssl=true'}",
			wantURL: "postgres://cdc@r/shop?sslmode=verify-full",
		},
		{
			source:  "postgres: {url: 'postgres://cdc@db/shop?sslmode=disable', read_url: 'postgres://cdc@r/shop'}",
			wantURL: "postgres://cdc@r/shop",
		},
		{
			source:  "mysql: {url: 'mysql://cdc@db/?tls=verify-ca', read_url: 'mysql://cdc@r/?ssl_cert=c&ssl_key=k'}",
			wantURL: "mysql://cdc@r/?ssl-cert=c&ssl-key=k&tls=verify-ca",
		},
		{
			source:       "mariadb: {url: 'mysql://cdc@db/?tls=required', password: Za1, read_url: 'mysql://ro:Zb1@r/'}",
			wantURL:      "mysql://ro:Zb1@r/?tls=required",
			wantPassword: "Zb1",
		},
		{
			source:       "mysql: {url: 'mysql://cdc:Za1@db/?tls=verify-ca&ssl-ca=ca', read_url: 'mysql://cdc@r/?tls=required'}",
			wantURL:      "mysql://cdc@r/?tls=required",
			wantPassword: "Za1",
		},
	} {
		c := mustParse(t, withKafkaAndSource("config: {}", tt.source))

		p := c.Pipelines[0]
		expect(t, "URL of "+tt.source, cmp.Or(p.Postgres.ReadURL, p.MySQL.ReadURL), tt.wantURL)
		expect(t, "password of "+tt.source, cmp.Or(p.Postgres.ReadPassword, p.MySQL.ReadPassword), tt.wantPassword)
		expect(t, "printed secret", leakedSecret(fmt.Sprintf("%v %+v %#v", c, p, p)), "")
	}
}

func TestParse_InvalidReplicaURLErrorHidesPassword(t *testing.T) {
	for _, tt := range []struct{ source, want string }{
		{"postgres: {url: 'postgres://cdc@db/shop', read_url: 'postgres://cdc:Za1@r/'}", "names no database"},
		{"mysql: {url: 'mysql://cdc@db/', read_url: 'postgres://cdc:Za1@r/shop'}", "a different type of database"},
		{
			"mysql: {url: 'mysql://cdc@db/', aws_iam_region: eu-west-1, read_url: 'mysql://cdc:Za1@r/'}",
			"read_url has a password",
		},
	} {
		_, err := parse(withKafkaAndSource("config: {}", tt.source))
		expectErrorWithoutSecret(t, tt.source, err, tt.want)
	}
}
