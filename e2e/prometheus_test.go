package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/goccy/go-yaml"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/metrics"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const (
	alertsFile    = "../deploy/prometheus/alerts.yaml"
	dashboardFile = "../deploy/grafana/kafkasync.json"
)

// promQuery is a query that must return at least one series with the given labels.
type promQuery struct {
	usedBy, query string
	labels        []string
}

// Prometheus scrapes a node and a consumer. Each dashboard query must return data. So must each
// metric that an alert uses, since the alert conditions themselves return nothing on a healthy
// node.
func TestPrometheus_DashboardAndAlertsFindTheirMetrics(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	database := devtest.Database(t)
	topic := devtest.Topic(t)
	execute(t, database, "CREATE TABLE products (id int PRIMARY KEY)")
	s := newSandbox(t, plainBuild, fmt.Sprintf("brokers: [%s]", devtest.Kafka(t).Brokers()),
		pipelineText("scraped", database, fmt.Sprintf("- {match: public.products, topic: %s, delay: 1s}", topic)))

	text, err := os.ReadFile(s.file)
	must(t, err)
	_, target := startDedicatedCache(t)
	s.write(t, string(text)+"stores: [{name: cache, table: public.products, "+target+"}]\n")

	n := s.start(t)
	n.awaitState(t, "streaming")
	s.awaitFollowing(t)

	server := startPrometheus(t, s.http, startScrapedConsumer(t, topic))
	execute(t, database, "INSERT INTO products SELECT generate_series(1, 100)",
		// The restart counter appears only after a restart.
		"SELECT pg_terminate_backend(active_pid, 10000) FROM pg_replication_slots "+
			"WHERE slot_name = 'kafkasync_scraped'")

	queries := append(dashboardQueries(t), alertQueries(t)...)
	if len(queries) < 40 {
		t.Fatalf("got %d queries, want those of the whole dashboard and of all alerts", len(queries))
	}
	eventually(t, 3*time.Minute, func() string {
		for len(queries) > 0 {
			if problem := queries[0].unanswered(t.Context(), server); problem != "" {
				return problem
			}
			queries = queries[1:]
		}
		return unhealthyRule(t.Context(), server)
	})
}

// startScrapedConsumer runs a consumer of the topic, and returns the address of its metrics.
func startScrapedConsumer(t *testing.T, topic string) string {
	t.Helper()
	cfg := consumer.Config{
		Brokers: []string{devtest.Kafka(t).Brokers()},
		Topics:  []string{topic},
		Name:    topic + "-indexer",

		DeadLetters: topic + "-dead",
	}
	c := startConsumer(t, cfg, func([]kafkasync.Message) {})

	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics.Of("indexer", c))

	server := httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// startPrometheus starts a Prometheus with the alerts, which scrapes a node and an application, and
// returns its address.
func startPrometheus(t *testing.T, node, application string) string {
	t.Helper()
	devtest.InstallComponents(t, devstack.ComponentPrometheus)
	program, err := devstack.PrometheusProgramPath("prometheus")
	if err != nil {
		t.Fatal(err)
	}
	alerts, err := filepath.Abs(alertsFile)
	if err != nil {
		t.Fatal(err)
	}

	started, err := devstack.StartPrograms(t.Context(), devstack.ProgramsConfig{
		Name: "prometheus", Names: []string{"prometheus"}, Ports: 1,
		Lines: func(dir string, ports [][]int) ([][]string, error) {
			file := filepath.Join(dir, "prometheus.yml")
			text := fmt.Sprintf("global: {scrape_interval: 1s, evaluation_interval: 1s}\nrule_files: [%q]\n"+
				"scrape_configs: [{job_name: kafkasync, static_configs: [{targets: [%q]}]}, "+
				"{job_name: application, static_configs: [{targets: [%q]}]}]\n", alerts, node, application)
			return [][]string{{
				program, "--config.file=" + file, "--storage.tsdb.path=" + filepath.Join(dir, "data"),
				fmt.Sprintf("--web.listen-address=127.0.0.1:%d", ports[0][0]), "--log.level=warn",
			}}, os.WriteFile(file, []byte(text), 0o600)
		},
		Ready: func(ctx context.Context, ports []int) bool {
			return fetch(ctx, fmt.Sprintf("127.0.0.1:%d", ports[0]), "/-/ready", nil) == nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, started.Close()) })
	return started.All[0].Addr()
}

// fetch sends a request to Prometheus, and decodes the JSON response unless into is nil.
func fetch(ctx context.Context, address, path string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return err
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return fmt.Errorf("got %s: %s (%w)", resp.Status, body, err)
	}
	if into == nil {
		return nil
	}
	return json.Unmarshal(body, into)
}

// unanswered describes what is wrong with the query's result, or returns "".
func (q promQuery) unanswered(ctx context.Context, server string) string {
	var answer struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
	}
	if err := fetch(ctx, server, "/api/v1/query?query="+url.QueryEscape(q.query), &answer); err != nil {
		return fmt.Sprintf("%s: %s: %v", q.usedBy, q.query, err)
	}
	if len(answer.Data.Result) == 0 {
		return fmt.Sprintf("%s: %s: got no series, want at least one", q.usedBy, q.query)
	}

	got := answer.Data.Result[0].Metric
	for _, label := range q.labels {
		if got[label] == "" {
			return fmt.Sprintf("%s: %s has the labels %q, want also %s",
				q.usedBy, q.query, slices.Sorted(maps.Keys(got)), label)
		}
	}
	return ""
}

// unhealthyRule names an alert that Prometheus cannot evaluate, or has not evaluated yet; "" if
// there is none.
func unhealthyRule(ctx context.Context, server string) string {
	var answer struct {
		Data struct {
			Groups []struct {
				Rules []struct{ Name, Health, LastError string }
			}
		}
	}
	if err := fetch(ctx, server, "/api/v1/rules", &answer); err != nil {
		return err.Error()
	}
	if len(answer.Data.Groups) == 0 {
		return "Prometheus has no rules"
	}

	for _, group := range answer.Data.Groups {
		for _, rule := range group.Rules {
			if rule.Health != "ok" {
				return fmt.Sprintf("%s is %s: %s", rule.Name, rule.Health, rule.LastError)
			}
		}
	}
	return ""
}

// dashboardQueries returns the queries of the panels and variables, expanded as Grafana would.
func dashboardQueries(t *testing.T) []promQuery {
	t.Helper()
	text, err := os.ReadFile(dashboardFile)
	if err != nil {
		t.Fatal(err)
	}

	var dashboard struct {
		Templating struct {
			List []struct{ Name, Definition string }
		}
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	if err := json.Unmarshal(text, &dashboard); err != nil {
		t.Fatal(err)
	}

	fill := strings.NewReplacer("$__rate_interval", "1m", "$job", ".*", "$pipeline", ".*")
	legend := regexp.MustCompile(`{{(\w+)}}`)
	values := regexp.MustCompile(`^label_values\((.+), (\w+)\)$`)

	var all []promQuery
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			all = append(all, promQuery{
				"the panel " + p.Title, fill.Replace(target.Expr), matched(legend, target.LegendFormat),
			})
		}
	}
	for _, v := range dashboard.Templating.List {
		if found := values.FindStringSubmatch(v.Definition); found != nil {
			all = append(all, promQuery{"the variable " + v.Name, fill.Replace(found[1]), found[2:]})
		}
	}
	return all
}

// alertQueries returns the metrics that the alerts use, with the labels that they group by or
// mention in annotations.
func alertQueries(t *testing.T) []promQuery {
	t.Helper()
	text, err := os.ReadFile(alertsFile)
	if err != nil {
		t.Fatal(err)
	}

	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}

	metric := regexp.MustCompile(`kafkasync_\w+({[^}]*})?`)
	by := regexp.MustCompile(`by \(([^)]*)\)`)
	mentioned := regexp.MustCompile(`\$labels\.(\w+)`)

	var all []promQuery
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			var labels []string
			for _, list := range matched(by, rule.Expr) {
				labels = append(labels, strings.Split(list, ", ")...)
			}
			for _, annotation := range rule.Annotations {
				labels = append(labels, matched(mentioned, annotation)...)
			}
			for _, name := range metric.FindAllString(rule.Expr, -1) {
				all = append(all, promQuery{"the alert " + rule.Alert, name, labels})
			}
		}
	}
	return all
}

// matched returns the first group of each match.
func matched(pattern *regexp.Regexp, text string) []string {
	var all []string
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		all = append(all, match[1])
	}
	return all
}
