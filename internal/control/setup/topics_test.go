package setup_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/setup"
)

func TestCheck_WarnsOfTopicsThatMixPipelines(t *testing.T) {
	const brokers = `{brokers: ["127.0.0.1:9092"]}`
	const (
		all    = "match: public.*"
		named  = "match: public.products, topic: goods"
		shared = "match: public.*, shared: true"
	)
	tables := map[string][]string{
		"eu":   {"public.orders", "public.products"},
		"us":   {"public.products", "public.staff"},
		"asia": {"public.products"},
	}

	for name, tt := range map[string]struct{ kafka, eu, us, asia, want string }{
		"wildcards":          {brokers, all, all, all, "pipelines eu, us and asia share 1 topic: products"},
		"all name the topic": {brokers, named, named, named, "pipelines eu, us and asia share 1 topic: goods"},
		"truncates are skipped": {
			brokers, named + ", truncate: skip", named + ", truncate: skip",
			all, "pipelines eu and us share 1 topic: goods",
		},
		"one names it by accident": {
			brokers, "match: public.orders, topic: staff", "match: public.s*",
			all, "pipelines eu and us share 1 topic: staff",
		},
		"only some say it is shared": {
			brokers, shared, shared, all, "pipelines eu, us and asia share 1 topic: products",
		},

		"all say it is shared": {brokers, shared, shared, shared, ""},
		"named for distinct tables": {
			brokers, "match: public.orders, topic: both", "match: public.staff, topic: both", all, "",
		},
		"topics of their own": {brokers, all, all + `, topic: "{pipeline}.{table}"`, named, ""},
		"the topic of stores": {
			brokers, "match: public.orders", "match: public.staff", "match: public.other", "",
		},
		"the embedded broker": {"embedded", all, all, all, ""},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, err := config.Parse("f", []byte(`
kafka: `+tt.kafka+`
pipelines:
  - {name: eu, source: {postgres: {url: "postgres://cdc@eu/shop"}}, tables: [{`+tt.eu+`}]}
  - {name: us, source: {postgres: {url: "postgres://cdc@us/shop"}}, tables: [{`+tt.us+`}]}
  - {name: asia, source: {postgres: {url: "postgres://cdc@asia/shop"}}, tables: [{`+tt.asia+`}]}
`), func(string) (string, bool) { return "", false })
			if err != nil {
				t.Fatal(err)
			}

			got, err := setup.SharedTopics(cfg, tables)
			switch {
			case err != nil:
				t.Fatal(err)
			case tt.want == "" && len(got) == 0:
			case len(got) != 1 || got[0].ID != "K09" || got[0].Severity != kafkasync.SeverityWarning ||
				got[0].What != tt.want:
				t.Errorf("got %+v, want K09 with %q", got, tt.want)
			}
		})
	}
}

func TestConfig_RefusesTombstonesOnSharedTopic(t *testing.T) {
	_, err := config.Parse("f", []byte(`
kafka: {brokers: ["127.0.0.1:9092"]}
pipelines: [{name: eu, source: {postgres: {url: "postgres://cdc@eu/shop"}}, tables: [{match: a.b, delay: 0, tombstones: true, shared: true}]}]
`), nil)
	if err == nil || !strings.Contains(err.Error(), "cannot have both shared and tombstones") {
		t.Errorf("got %v, want the two keys refused", err)
	}
}
