package setup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const loopbackHosts = "127.0.0.21,127.0.0.22,127.0.0.23"

func TestInit_AsksForPrefixAndMachinesOfCluster(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Setenv("PGPASSWORD", "hunter2")
	unsetenv(t, tokenVariable)
	url := devtest.Database(t)
	brokers := devtest.Kafka(t).Brokers()
	err := devtest.Postgres(t).Exec(t.Context(), filepath.Base(url), `
		CREATE TABLE books (id int PRIMARY KEY);
		CREATE TABLE schema_migrations (version text PRIMARY KEY)`)
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())

	i := &Init{File: LocalFile, Listen: DefaultListen, URL: url}
	var result *Result
	converse(t, i, []exchange{
		{"What should be kept in sync", "topics", ""},
		{"Kafka broker", brokers, ""},
		{"Machines of a cluster", "127.0.0.21, 127.0.0.22", "3, 5 or 7 machines, not 2"},
		{"Machines of a cluster", loopbackHosts, ""},
		{"Tables to capture", "", ""},
		{"Prefix for the topics", "my shop", "cannot begin a topic's name"},
		{"Prefix for the topics", "shop", ""},
	}, func(ctx context.Context) (err error) {
		result, err = i.Run(ctx)
		return err
	})

	cfg, err := config.Load(LocalFile)
	if err != nil {
		t.Fatal(err)
	}
	if err := cfg.UseNode("c"); err != nil || cfg.RaftAddress != "127.0.0.23:7400" || cfg.HTTP.Listen != "127.0.0.23:7480" {
		t.Errorf("got %v, and node c at %s and %s, want it on the third machine", err, cfg.RaftAddress, cfg.HTTP.Listen)
	}
	if rules := cfg.Pipelines[0].Rules; len(rules) != 2 || rules[0].Match != "public.schema_migrations" || !rules[0].Skip ||
		rules[1].Topic != "shop.{table}" {
		t.Errorf("got the rules %+v, want the migrations skipped, and the prefix for the rest", rules)
	}

	if !strings.Contains(result.Summary, "1 topic with 3 partitions in total") || !strings.Contains(result.Summary, "3 handler calls") {
		t.Errorf("got the summary %q, want the partitions, and what they allow", result.Summary)
	}
	if !strings.Contains(result.Next, "  kafkasync run --node b   # on 127.0.0.22\n") {
		t.Errorf("got the next steps %q, want a command for each machine", result.Next)
	}
	if slices.ContainsFunc(result.Problems, func(f Finding) bool { return strings.HasPrefix(f.ID, "C0") }) {
		t.Errorf("got the problems %+v, want none about nodes that cannot be running yet", result.Problems)
	}
	if got := i.commandLine(); !strings.Contains(got, "--nodes "+loopbackHosts) || !strings.Contains(got, "--topic-prefix shop") {
		t.Errorf("got the command %s, want the answers in it", got)
	}
}

func TestInit_RefusesClusterThatCannotStart(t *testing.T) {
	for _, tt := range []struct{ hosts, brokers, want string }{
		{"db1", localKafka, "not 1"},
		{"n1,n2,n3,n4", localKafka, "not 4"},
		{"n1,n2,n1", localKafka, "listed twice"},
		{"n1:7400,n2,n3", localKafka, "without a port"},
		{"0.0.0.0,n2,n3", localKafka, "at which the other nodes reach it"},
		{"n1,n2,n3", embeddedKafka, "embedded broker"},
	} {
		file := filepath.Join(t.TempDir(), LocalFile)
		i := Init{File: file, URL: "postgres://cdc@" + devtest.FreeAddress(t) + "/shop", Brokers: tt.brokers, Nodes: splitList(tt.hosts)}

		_, err := i.Run(t.Context())
		if !errors.As(err, new(UsageError)) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", tt.hosts, err, tt.want)
		}
		if _, err := os.Stat(file); err == nil {
			t.Errorf("%s: got a config file, want none", tt.hosts)
		}
	}
}

func TestInit_RefusesShortTokenOfCluster(t *testing.T) {
	t.Setenv(tokenVariable, "short")
	nodes, err := nodesAt([]string{"n1", "n2", "fd00::3"}, ":8000")
	if err != nil || nodes[2].HTTP != "[fd00::3]:8000" {
		t.Fatalf("got %+v and %v, want the port of --listen", nodes, err)
	}

	d := configDraft{
		DataDir: "d", Brokers: []string{localKafka}, Nodes: nodes,
		Pipeline: "p", Kind: "postgres", URL: "postgres://cdc@db/shop", Rules: []draftRule{{Match: "public.*"}},
	}
	d.setAdminToken()

	if _, _, err := d.check(t.Context(), LocalFile); err == nil || !strings.Contains(err.Error(), "fewer than 16 characters") {
		t.Errorf("got %v, want the token refused", err)
	}
}

func TestInit_PrintsCommandOfEachMachine(t *testing.T) {
	nodes, err := nodesAt([]string{"n1", "n2", "n3"}, DefaultListen)
	if err != nil {
		t.Fatal(err)
	}

	for file, wants := range map[string][]string{
		"my.yaml": {"  kafkasync check -c my.yaml\n", "  kafkasync run --node c -c my.yaml   # on n3\n", "  kafkasync stores -c my.yaml "},
		InstalledFile: {
			"  echo KAFKASYNC_NODE=a >>/etc/kafkasync/environment && systemctl enable --now kafkasync   # on n1\n",
			"  systemctl enable --now kafkasync-stores ",
		},
	} {
		got := formatNextCommands(file, nodes, true)
		if !slicesx.All(wants, func(want string) bool { return strings.Contains(got, want) }) {
			t.Errorf("%s: got\n%s\nwant %q in it", file, got, wants)
		}
	}
}

func TestInit_LeavesOutBookkeepingOnlyUnderWildcard(t *testing.T) {
	found := catalog{tables: []string{
		"audit.books", "public.SequelizeMeta", "public.books", "public.django_migrations",
		"public.migrations", "public.river_levels", "public.solid_queue_jobs",
	}}

	d := configDraft{topicPrefix: "shop_"}
	d.createTableRules(found, []string{"public.django_migrations", "*.*"})

	if want := []string{"public.SequelizeMeta", "public.solid_queue_jobs"}; !slices.Equal(d.skippedTables, want) {
		t.Errorf("got %q skipped, want %q", d.skippedTables, want)
	}
	if got := d.Rules[len(d.Rules)-1].Topic; got != "shop_{schema}.{table}" {
		t.Errorf("got the topic %s, want the prefix before the schema", got)
	}
}
