package setup_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/setup"
)

func TestCheck_WarnsOfAccidentallySharedTopics(t *testing.T) {
	tables := map[string][]string{"eu": {"public.orders", "public.products"}, "us": {"public.products", "public.staff"}}
	for name, tt := range map[string]struct{ eu, us, want string }{
		"wildcards":               {"match: public.*", "match: public.*", "share 1 topic, probably by accident: products (from public.products in pipeline eu, and public.products in pipeline us)"},
		"one of them names it":    {"match: public.*, topic: staff", "match: public.*", "share 1 topic, probably by accident: staff (from public.orders, public.products in pipeline eu, and public.staff in pipeline us)"},
		"both name it":            {"match: public.*, topic: all", "match: public.*, topic: all", ""},
		"topics of their own":     {"match: public.*", `match: public.*, topic: "{pipeline}.{table}"`, ""},
		"one does not publish it": {"match: public.*", "match: public.staff", ""},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, err := config.Parse("f", []byte(`
kafka: {brokers: ["127.0.0.1:9092"]}
pipelines:
  - {name: eu, source: {postgres: {url: "postgres://cdc@eu/shop"}}, tables: [{`+tt.eu+`}]}
  - {name: us, source: {postgres: {url: "postgres://cdc@us/shop"}}, tables: [{`+tt.us+`}]}
`), func(string) (string, bool) { return "", false })
			if err != nil {
				t.Fatal(err)
			}
			got, err := setup.SharedTopics(cfg, tables)
			switch {
			case err != nil:
				t.Fatal(err)
			case tt.want == "" && len(got) == 0:
			case len(got) != 1 || got[0].ID != "K09" || got[0].Severity != kafkasync.SeverityWarning || !strings.HasSuffix(got[0].What, tt.want):
				t.Errorf("got %+v, want K09 with %q", got, tt.want)
			}
		})
	}
}
