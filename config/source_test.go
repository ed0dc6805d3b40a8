package config_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
)

// withURLs returns a file with a source, and a store whose Postgres target has the URL target.
func withURLs(source, target string) string {
	return "kafka: {brokers: [k:9092]}\npipelines: [{name: p, source: {" + source + "}}]\n" +
		"stores: [{name: s, table: products, postgres: {url: " + target + ", table: a.b}}]\n"
}

func TestParse_TranslatesURLsOfSourceReplicaAndTarget(t *testing.T) {
	c := mustParse(t, withURLs(
		`mysql: {url: "mysql2://cdc:Za1@db/shop?pool=5&ssl_mode=required", read_url: "jdbc:mysql://r/shop?user=ro"}`,
		`"host=w user=writer dbname=search"`,
	))

	source := c.Pipelines[0].MySQL
	expect(t, "url", source.URL, "mysql://cdc:Za1@db/shop?tls=required")
	expect(t, "read_url", source.ReadURL, "mysql://ro@r/shop?tls=required")
	expect(t, "password of the replica", source.ReadPassword, "Za1")
	expect(t, "table", c.Stores[0].Table, "shop.products")
	expect(t, "target", c.Stores[0].Target.TextSetting("url"), "postgres://writer@w/search")
}

func TestParse_HidesPasswordInEverySpellingOfURL(t *testing.T) {
	for _, url := range []string{
		"jdbc:mysql://db/shop?user=cdc&password=Za1",
		"jdbc:postgresql://db/shop?user=cdc@x&password=Za1",
		"mysql://cdc@db/shop?Password=Za1",
		"host=db user=cdc@x dbname=shop password=Za1",
		"host=db password=Za1 Zb1",
		"cdc:Za1@tcp(db)/shop",
		"postgis://cdc:Za1?Zb1=Zc1@db/shop",
		"mysql://cdc@db/shop?ssl=Za1",
		"postgres://cdc@db/shop?PASSWORD=Za1",
		"postgres://cdc@db/shop?pool=Za1",
	} {
		for _, kind := range []string{"mysql", "postgres"} {
			// The unknown key makes the error quote the line.
			_, err := parse(withURLs(fmt.Sprintf("%s: {url: %q, nope: 1}", kind, url), "x"))
			expectErrorWithoutSecret(t, url+" under "+kind, err, "nope")
		}
	}
}

func TestParse_RotatedPasswordFileNeedsNoReload(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	text := withURLs(
		`mysql: {url: "mysql://cdc@db/shop", read_url: "mysql://ro@r/", password: &p "${file:`+file+`}"}`,
		`"postgres://w@db/a", password: *p`,
	)

	var loaded []*config.Config
	for _, password := range []string{"Za1", "Zb1"} {
		if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		loaded = append(loaded, mustParse(t, text))
	}

	source := loaded[0].Pipelines[0].MySQL
	target := loaded[0].Stores[0].Target
	for _, setting := range []string{source.Password, source.ReadPassword, target.TextSetting("password")} {
		expect(t, "password", renewed.Secret(setting)(), "Zb1")
	}

	expect(t, "pipelines after the rotation", loaded[1].Pipelines, loaded[0].Pipelines)
	expect(t, "stores after the rotation", loaded[1].Stores, loaded[0].Stores)
}

func TestParse_TranslatesOrRefusesURLsOfOtherTargets(t *testing.T) {
	for target, want := range map[string]string{
		`redis: {url: "valkey://:Za1@r?db=2&pool_size=5", prefix: p}`:                 "redis://:Za1@r/2",
		`redstream: {url: "r:6380,password=Za1,ssl=True", stream: s, consumers: [c]}`: "rediss://:Za1@r:6380",
		`redis: {url: "rediss://r?password=Za1&ssl_cert_reqs=none", prefix: p}`:       "TLS parameter ssl_cert_reqs",
		`redis: {url: "r:6380,password=Za1,sslProtocols=tls12", prefix: p}`:           "TLS parameter sslProtocols",
		`opensearch: {url: "https://u:Za1@search?verify_certs=false", index: i}`:      "TLS parameter verify_certs",
		`opensearch: {url: "https://u:Za1@search?timeout=5", index: i}`:               "cannot have parameters",
	} {
		c := mustParse(t, minimal+"stores: [{name: s, table: a.b, "+target+"}]\n")
		if err := c.StoresProblem; err == nil {
			expect(t, target, c.Stores[0].Target.TextSetting("url"), want)
		} else {
			expectErrorWithoutSecret(t, target, err, want)
		}
	}
}
