package setup_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/setup"
)

func TestYAMLScalar_RoundTripsAnyText(t *testing.T) {
	for _, text := range []string{
		"", "public.*", "*.*", `public."v1.orders"`, "public.größe", "a b.c: d", "x # y",
		"- x", "yes", "NULL", "1.5", ".5", "2024", "0x10", "@x", "a,b", "{schema}.{table}",
		"127.0.0.1:9092", "[::1]:9092", "${PGPASSWORD}", "${file:/run/a b}",
		"postgres://cdc@db1,db2/shop?sslmode=verify-full", "./data", "/var/lib", "line\nline", "C:\\x", "a:",
	} {
		written, err := setup.Scalar(text)
		if err != nil {
			t.Fatal(err)
		}
		for _, around := range []string{"v: " + written, "v: " + written + "   # a comment"} {
			var got struct{ V any }
			if err := yaml.Unmarshal([]byte(around), &got); err != nil || got.V != any(text) {
				t.Errorf("%s: got %#v, %v, want %q", around, got.V, err, text)
			}
		}

		if strings.HasPrefix(text, "${") {
			continue // package config reads references in a list, which YAML alone does not
		}
		var list struct{ V []any }
		err = yaml.Unmarshal([]byte("v: ["+written+", x]"), &list)
		if err != nil || len(list.V) != 2 || list.V[0] != any(text) {
			t.Errorf("%q in a list: got %#v, %v, want it unchanged", text, list.V, err)
		}
	}
}

func TestPipelineName_DerivedFromDatabase(t *testing.T) {
	legal := regexp.MustCompile(`^[a-z0-9_]{1,40}$`)
	for database, want := range map[string]string{
		"shop": "shop", "Shop-Production": "shop_production", "": "main", "größe": "gr_e", "*": "main",
		"a_name_of_a_database_that_is_longer_than_it_may_be": "a_name_of_a_database_that_is_longer_than",
	} {
		if got := setup.PipelineName(database); got != want || !legal.MatchString(got) {
			t.Errorf("%q: got %q, want %q", database, got, want)
		}
	}
}

func TestInit_FileWithTokenIsPrivate(t *testing.T) {
	written := func(variable string) (token string, mode fs.FileMode) {
		t.Setenv("KAFKASYNC_TOKEN", variable)
		file := filepath.Join(t.TempDir(), "kafkasync.yaml")
		if err := setup.WriteInitialFile(file); err != nil {
			t.Fatal(err)
		}

		cfg, err := config.Load(file)
		if err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(file)
		if err != nil {
			t.Fatal(err)
		}
		return cfg.HTTP.Token, info.Mode()
	}

	one, mode := written("")
	another, _ := written("")
	if len(one) < 20 || one == another || mode != 0o600 {
		t.Errorf("got the tokens %q and %q in a file of mode %o, want two random ones and 600", one, another, mode)
	}

	if token, mode := written("of-the-environment"); token != "of-the-environment" || mode&0o077 == 0 {
		t.Errorf("with KAFKASYNC_TOKEN: got %q in a file of mode %o, want its value in a world-readable file",
			token, mode)
	}
}

func TestInit_RemovesPasswordFromURL(t *testing.T) {
	for address, want := range map[string][2]string{
		"postgres://cdc@db/shop": {"postgres://cdc@db/shop", ""},
		"postgresql://cdc:hun%40ter2@db/shop?sslmode=require": {
			"postgres://cdc@db/shop?sslmode=require", "hun@ter2",
		},
		"postgres://db/shop?user=cdc&password=hun%40ter2": {"postgres://db/shop?user=cdc", "hun@ter2"},
		"postgres://cdc@db/shop?password=hunter2":         {"postgres://cdc@db/shop", "hunter2"},
		"postgres://cdc@db/shop?p%61ssword=hunter2&sslmode=require": {
			"postgres://cdc@db/shop?sslmode=require", "hunter2",
		},
		"postgres://cdc@db/shop?password=${SHOP}&sslpassword=${CERT}": {
			"postgres://cdc@db/shop?sslpassword=${CERT}", "${SHOP}",
		},
		"postgres://cdc:${SHOP}@db/shop":                        {"postgres://cdc@db/shop", "${SHOP}"},
		"mysql://cdc:hunter2@db/shop?tls=required":              {"mysql://cdc@db/shop?tls=required", "hunter2"},
		"mysql2://cdc:hun/t@r2@db/shop?pool=5":                  {"mysql://cdc@db/shop", "hun/t@r2"},
		"jdbc:mariadb://db/shop?user=cdc&password=hunter2":      {"mariadb://cdc@db/shop", "hunter2"},
		"jdbc:mysql://db/shop?user=cdc&password=${file:/run/p}": {"mysql://cdc@db/shop", "${file:/run/p}"},
		"host=${DB} user=cdc password='hunter 2' dbname=shop":   {"postgres://cdc@${DB}/shop", "hunter 2"},
		"postgres://cdc:hun?ter2@db/shop":                       {"postgres://cdc@db/shop", "hun?ter2"},
	} {
		written, password, err := setup.InitialURL(address)
		if err != nil || written != want[0] || password != want[1] {
			t.Errorf("%s: got %q, %q and %v, want %q", address, written, password, err, want)
		}
	}
}

func TestInit_RefusesKeyPassphraseInURL(t *testing.T) {
	_, _, err := setup.InitialURL("postgres://cdc@db/shop?sslkey=k&sslpassword=hunter2")
	if err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v, want the passphrase of the key refused, and not shown", err)
	}
}

func TestInit_RefusesPasswordInStoreURLOfAnySpelling(t *testing.T) {
	for _, address := range []string{
		"postgresql+psycopg://w:hunter2@db/shop",
		"postgres://w@db/shop?password=hunter2", "host=db user=w password=hunter2",
		"jdbc:postgresql://db/shop?user=w&password=hunter2&sslfactory=mine",
		"redis://cache?password=hunter2", "cache:6380,password=hunter2",
	} {
		i := setup.Init{File: filepath.Join(t.TempDir(), "f"), Store: "postgres=" + address, Table: "products"}
		_, err := i.Run(t.Context())
		if err == nil || !strings.Contains(err.Error(), "contains a password") ||
			strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want the password refused, and not shown", address, err)
		}
	}
}

func TestInit_SuggestedNextCommandsDependOnConfigPath(t *testing.T) {
	for file, want := range map[string]string{
		"kafkasync.yaml": "  kafkasync check\n  kafkasync run\n",
		"b.yaml":         "  kafkasync check -c b.yaml\n  kafkasync run -c b.yaml\n",
		"/etc/kafkasync/kafkasync.yaml": "  kafkasync check -c /etc/kafkasync/kafkasync.yaml\n" +
			"  systemctl enable --now kafkasync   # the service reads passwords from /etc/kafkasync/environment\n",
	} {
		if got := setup.NextCommands(file, nil, false); got != want {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
}
