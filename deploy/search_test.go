package deploy_test

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

const searchCompose = "deploy/compose/search/"

// searchConfig returns the config of the single node, as it loads in its container.
func searchConfig(t *testing.T, node service) *config.Config {
	t.Helper()
	text := read(t, searchCompose+"kafkasync.yaml")
	cfg, err := config.Parse("kafkasync.yaml", []byte(text), func(name string) (string, bool) {
		value, ok := node.Environment[name]
		return fmt.Sprint(value), ok
	})
	if err != nil {
		t.Fatal(err)
	}
	if cfg.StoresProblem != nil || len(cfg.Stores) != 1 {
		t.Fatalf("got %d stores and %v, want one valid store", len(cfg.Stores), cfg.StoresProblem)
	}
	return cfg
}

func TestSearchCompose_MatchesConfigFile(t *testing.T) {
	services := composeServices(t, read(t, searchCompose+"compose.yaml"))
	node := services["kafkasync"]
	cfg := searchConfig(t, node)

	for _, address := range []string{cfg.Pipelines[0].Postgres.URL, cfg.Stores[0].Target.TextSetting("url")} {
		if server, err := url.Parse(address); err != nil || services[server.Hostname()].Image == "" {
			t.Errorf("got the address %s (%v), want a service's", address, err)
		}
	}
	if got, want := node.Environment["CDC_PASSWORD"], services["postgres"].Environment["CDC_PASSWORD"]; got != want {
		t.Errorf("got the password %v, want the database's, %v", got, want)
	}
	if !slices.Contains(node.Volumes, "kafkasync:"+cfg.DataDir) {
		t.Errorf("got the volumes %q, want one at %s", node.Volumes, cfg.DataDir)
	}
}

// The tutorial's test runs these statements with this version of OpenSearch.
func TestSearchCompose_HasDataQueryAndEngineOfTutorial(t *testing.T) {
	services := composeServices(t, read(t, searchCompose+"compose.yaml"))
	tutorial := read(t, "docs/get-started/search.md")

	data := onlyMatch(t, `(?s)^SET ROLE shop;\n\n(.+)`, read(t, searchCompose+"books.sql"))
	for _, sql := range []string{data, searchConfig(t, services["kafkasync"]).Stores[0].Query} {
		if !strings.Contains(tutorial, "<<'SQL'\n"+strings.TrimSpace(sql)+"\nSQL\n") {
			t.Errorf("got\n%s\nwant the tutorial's statements", sql)
		}
	}

	version := onlyMatch(t, `openSearchVersion = "(.*)"`, read(t, "internal/dev/devstack/opensearch.go"))
	if image := services["opensearch"].Image; !strings.HasSuffix(image, ":"+version) {
		t.Errorf("got %s, want version %s", image, version)
	}
}
