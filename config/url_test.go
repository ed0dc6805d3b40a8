package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

func withURLs(source, target string) string {
	return "kafka: {brokers: [k:9092]}\npipelines: [{name: p, source: {" + source + "}}]\n" +
		"stores: [{name: s, table: products, postgres: {url: " + target + ", table: a.b}}]\n"
}

func TestParse_TranslatesURLsOfSourceReplicaAndTarget(t *testing.T) {
	c := mustParse(t, withURLs(`mysql: {url: "mysql2://cdc:Za1@db/shop?pool=5&ssl_mode=required", read_url: "jdbc:mysql://r/shop?user=ro"}`,
		`"host=w user=writer dbname=search"`))
	source := c.Pipelines[0].MySQL
	expect(t, "url", source.URL, "mysql://cdc:Za1@db/shop?tls=required")
	expect(t, "read_url", source.ReadURL+" "+source.ReadPassword, "mysql://ro@r/shop?tls=required Za1")
	expect(t, "table", c.Stores[0].Table, "shop.products")
	expect(t, "target", c.Stores[0].Target.TextSetting("url"), "postgres://writer@w/search")
}

func TestParse_HidesPasswordInEverySpellingOfURL(t *testing.T) {
	for _, url := range []string{
		"jdbc:mysql://db/shop?user=cdc&password=Za1", "jdbc:postgresql://db/shop?user=cdc@x&password=Za1", "mysql://cdc@db/shop?Password=Za1",
		"host=db user=cdc@x dbname=shop password=Za1", "host=db password=Za1 Zb1", "cdc:Za1@tcp(db)/shop", "postgis://cdc:Za1?Zb1=Zc1@db/shop",
		"mysql://cdc@db/shop?ssl=Za1", "postgres://cdc@db/shop?PASSWORD=Za1", "postgres://cdc@db/shop?pool=Za1",
	} {
		for _, kind := range []string{"mysql", "postgres"} {
			// The unknown key makes the error quote the line.
			_, err := config.Parse("f", []byte(withURLs(fmt.Sprintf("%s: {url: %q, nope: 1}", kind, url), "x")), env())
			if err == nil || !strings.Contains(err.Error(), "nope") || leak(err.Error()) != "" {
				t.Errorf("%s under %s: got %v, want an error without the password", url, kind, err)
			}
		}
	}
}
