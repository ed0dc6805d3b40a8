package e2e_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// The users of a secured server.
const (
	entitledUser = "kafkasync" // has what the manual lists, and nothing else
	strangerUser = "stranger"  // can log in, but has no privileges on the store's data
)

// securedStore is a store whose target or broker enforces privileges.
type securedStore struct {
	// config returns the section kafka and the store's target, for a login at the secured server.
	config func(user, password string) (kafka, target string)
	// documents reads the target as its administrator.
	documents func(context.Context) (map[string]map[string]any, error)
	// The server's own words for a wrong password, and for missing privileges.
	badLogin, forbidden string
}

// run takes the store through its life, and leaves its node running.
func (ss securedStore) run(t *testing.T) {
	database := devtest.Database(t)
	execute(t, database, shopSchema)
	s := newSandbox(t, plainBuild, "embedded", "")
	s.name = "kafkasync" // as in the manual's ACLs

	logIn := func(user, password string) {
		kafka, target := ss.config(user, password)
		const pipeline = "- {name: shop%d, source: {postgres: {url: %q}}, " +
			"tables: [{match: public.products, delay: 1s}]}"
		s.rewrite(t, kafka, fmt.Sprintf(pipeline, lastID.Add(1), database))
		s.write(t, s.text(t)+fmt.Sprintf("stores:\n- name: shop\n  table: public.products\n  query: |\n%s\n  %s\n",
			indent(indent(shopQuery)), target))
	}

	for _, refused := range []struct{ user, password, words string }{
		{entitledUser, "wrong-password", ss.badLogin},
		{strangerUser, devstack.Password, ss.forbidden},
	} {
		logIn(refused.user, refused.password)
		if out, stderr, code := s.command(t, "check"); code != 1 || !strings.Contains(oneLine(out), refused.words) {
			t.Errorf("check as %s with %s: got the exit status %d, want 1 and %q:\n%s%s",
				refused.user, refused.password, code, refused.words, out, stderr)
		}
	}

	logIn(entitledUser, devstack.Password)
	s.mustRun(t, "check")

	apply := func(statements ...string) {
		t.Helper()
		execute(t, database, statements...)
		s.mustRun(t, "store", "wait", "shop", "--strict", "--timeout", "100s")
		want, err := queryDocuments(t.Context(), database, shopQuery)
		must(t, err)
		got, err := ss.documents(t.Context())
		must(t, err)
		if problem := diffDocuments(got, want); problem != "" {
			t.Fatalf("after %q: %s", statements, problem)
		}
	}

	s.start(t)
	first := s.awaitNewGeneration(t, "")
	apply()
	apply("UPDATE products SET name = 'teapot' WHERE id = 1", "UPDATE categories SET name = 'cups' WHERE id = 2")
	apply("DELETE FROM products WHERE id = 3")

	s.mustRun(t, "store", "rebuild", "shop")
	s.awaitNewGeneration(t, first)
	apply("UPDATE products SET name = 'kettle' WHERE id = 4")

	var counts record.Counts
	must(t, json.Unmarshal([]byte(s.mustRun(t, "store", "verify", "shop", "--json")), &counts))
	if counts.Checked != 599 || counts.Differences() != 0 {
		t.Errorf("store verify: got %+v, want 599 documents and no difference", counts)
	}

	// Now the topics and the index exist. Some missing ACLs cause only a warning.
	if out := s.mustRun(t, "check"); strings.Contains(out, "kafka-acls") {
		t.Errorf("got advice to add an ACL, want none:\n%s", out)
	}
}

// awaitNewGeneration waits until the only store has completed a load after the generation old.
func (s *sandbox) awaitNewGeneration(t *testing.T, old string) (generation string) {
	t.Helper()
	s.awaitStores(t, "a complete load", func(stores []api.Store) bool {
		if len(stores) != 1 || stores[0].State != api.StoreFollowing || stores[0].Loading != nil {
			return false
		}
		generation = stores[0].Generation
		return generation != old
	})
	return generation
}

// inManual returns the submatches of a pattern in a page of the manual.
func inManual(t *testing.T, page, pattern string) []string {
	t.Helper()
	text, err := os.ReadFile("../docs/" + page)
	must(t, err)
	match := regexp.MustCompile(pattern).FindStringSubmatch(string(text))
	if match == nil {
		t.Fatalf("got no match of %s in %s, want the privileges", pattern, page)
	}
	return match[1:]
}

// codeSpans returns what Markdown has between backticks.
func codeSpans(markdown string) (spans []string) {
	for _, match := range regexp.MustCompile("`(.+?)`").FindAllStringSubmatch(markdown, -1) {
		spans = append(spans, match[1])
	}
	return spans
}

func TestClusters_SecuredOpenSearch(t *testing.T) {
	tier.Set(t, tier.Clusters)
	runOnSecuredEngine(t, devstack.ComponentSecureOpenSearch, "OpenSearch", "_", "no permissions for")
}

func TestClusters_SecuredElasticsearch(t *testing.T) {
	tier.Set(t, tier.Clusters)
	runOnSecuredEngine(t, devstack.ElasticsearchComponent("8.15"), "Elasticsearch", "-", "is unauthorized for user")
}

func runOnSecuredEngine(t *testing.T, component devstack.Component, name, separator, forbidden string) {
	cells := inManual(t, "guides/store-opensearch.md",
		`(?s)## Privileges\s+\| engine \|(.+?)\|.+?\n\| `+name+` \|(.+?)\|(.+?)\|`)
	entitled := devstack.SearchUser{
		Name:              entitledUser,
		Indexes:           []string{"catalog"},
		IndexPrivileges:   codeSpans(cells[1]),
		ClusterPrivileges: codeSpans(cells[2]),
	}
	for _, index := range codeSpans(cells[0]) {
		if index == "products" || strings.HasPrefix(index, "products"+separator) {
			entitled.Indexes = append(entitled.Indexes, index)
		}
	}

	stranger := entitled
	stranger.Name = strangerUser
	stranger.Indexes = []string{"orders*"}

	devtest.InstallComponents(t, component)
	engine, err := devstack.StartSecureSearch(t.Context(), component, entitled, stranger)
	must(t, err)
	t.Cleanup(func() { must(t, engine.Close()) })

	address, err := url.Parse(engine.URL())
	must(t, err)
	admin := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(address) },
		Transport: engine.AdminTransport(),
	})
	t.Cleanup(admin.Close)

	settings := filepath.Join(t.TempDir(), "index.json")
	must(t, os.WriteFile(settings, []byte(`{"aliases": {"catalog": {}}}`), 0o600))

	securedStore{
		config: func(user, password string) (string, string) {
			return "embedded", fmt.Sprintf("opensearch: {url: %q, ca: %s, username: %s, "+
				"password: %s, index: products, separator: %q, settings: %s}",
				engine.URL(), engine.CA(), user, password, separator, settings)
		},
		documents: searchIndex{admin.URL, "catalog"}.all,
		badLogin:  "401",
		forbidden: forbidden,
	}.run(t)

	// The store would work without the privileges to clean up.
	eventually(t, 30*time.Second, func() string {
		indexes := searchIndex{admin.URL, "_cat"}.mustRequest(t, http.MethodGet, "/indices/products*?h=index", "")
		if len(strings.Fields(indexes)) != 1 {
			return fmt.Sprintf("got the indexes %q, want one", indexes)
		}
		return ""
	})
}

func TestClusters_SecuredValkey(t *testing.T) {
	tier.Set(t, tier.Clusters)
	rules := inManual(t, "guides/store-redis.md", "\n\\| ACL \\| `(.+?)`")[0]
	program, err := devstack.InstallCondaProgram(t.Context(), t.Output(), "valkey-server", "9.1")
	must(t, err)

	server, err := devstack.StartRedis(t.Context(), devstack.RedisConfig{
		Program: program,
		TLS:     true,
		Options: []string{"--requirepass", "administrator"},
	})
	must(t, err)
	t.Cleanup(func() { must(t, server.Close()) })

	ca, err := os.ReadFile(server.CA())
	must(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	// Any database but 0 needs the privilege to select it.
	admin := goredis.NewClient(&goredis.Options{
		Addr:      server.Addr(),
		Password:  "administrator",
		DB:        1,
		TLSConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
	})
	t.Cleanup(func() { must(t, admin.Close()) })

	for user, rules := range map[string]string{
		entitledUser: rules,
		strangerUser: strings.ReplaceAll(rules, "products", "orders"),
	} {
		must(t, admin.ACLSetUser(t.Context(), user, strings.Fields("on >"+devstack.Password+" "+rules)...).Err())
	}

	securedStore{
		config: func(user, password string) (string, string) {
			return "embedded", fmt.Sprintf("redis: {url: 'rediss://%s@%s/1', ca: %s, "+
				"password: %s, prefix: 'products:'}", user, server.Addr(), server.CA(), password)
		},
		documents: redisDocuments(admin, "products:"),
		badLogin:  "WRONGPASS",
		forbidden: "NOPERM",
	}.run(t)

	// The log also has the refusals that the store has survived.
	refusals, err := admin.Do(t.Context(), "ACL", "LOG", "1000").Slice()
	must(t, err)
	for _, entry := range refusals {
		if fields := entry.(map[any]any); fields["username"] == entitledUser && fields["reason"] != "auth" {
			t.Errorf("got the refusal %v, want none with the manual's ACL", fields)
		}
	}
}

// redisDocuments returns a function that reads all documents with a prefix, by ID.
func redisDocuments(client *goredis.Client, prefix string) func(context.Context) (map[string]map[string]any, error) {
	return func(ctx context.Context) (map[string]map[string]any, error) {
		keys, err := client.Keys(ctx, prefix+"[0-9]*").Result()
		if err != nil {
			return nil, err
		}
		all := map[string]map[string]any{}
		for _, key := range keys {
			text, err := client.Get(ctx, key).Bytes()
			if err != nil {
				return nil, err
			}
			var doc map[string]any
			if err := json.Unmarshal(text, &doc); err != nil {
				return nil, err
			}
			all[strings.TrimPrefix(key, prefix)] = doc
		}
		return all, nil
	}
}

func TestClusters_SecuredKafka(t *testing.T) {
	tier.Set(t, tier.Clusters)
	devtest.InstallComponents(t, devstack.ComponentKafka)
	broker, err := devstack.StartSecureKafka(t.Context(), entitledUser, strangerUser)
	must(t, err)
	t.Cleanup(func() { must(t, broker.Close()) })
	grantManualACLs(t, broker)

	redis := devtest.Redis(t)
	prefix := devtest.Topic(t) + ":"
	cache := goredis.NewClient(&goredis.Options{Addr: redis.Addr()})
	t.Cleanup(func() { must(t, cache.Close()) })

	securedStore{
		config: func(user, password string) (string, string) {
			kafka := fmt.Sprintf("brokers: [%s]\nconfig: {security.protocol: SASL_SSL, "+
				"sasl.mechanism: SCRAM-SHA-512, sasl.username: %s, sasl.password: %s, ssl.ca.location: %s}",
				broker.SecureBrokers(), user, password, broker.CA())
			return kafka, fmt.Sprintf("redis: {url: %q, prefix: %q}", redis.URL(), prefix)
		},
		documents: redisDocuments(cache, prefix),
		badLogin:  "invalid credentials",
		forbidden: "authorization failed",
	}.run(t)

	// The store would work without the ACLs for delay messages, and for deleting its old group.
	client := newClient(t, broker.Brokers())
	defer client.Close()
	eventually(t, time.Minute, func() string {
		delayed := false
		readTo(t, broker.Brokers(), endOffsets(t, broker.Brokers(), "products"), func(r *kgo.Record) {
			delayed = delayed || parseRecord(t, r).Delayed > 0
		})

		listed, err := kmsg.NewPtrListGroupsRequest().RequestWith(t.Context(), client)
		must(t, err)
		groups := slices.DeleteFunc(listed.Groups, func(g kmsg.ListGroupsResponseGroup) bool {
			return !strings.HasPrefix(g.Group, "kafkasync-store-")
		})
		if !delayed || len(groups) != 1 {
			return fmt.Sprintf("got delay messages: %t, and the store's groups %v, want delay messages and one group",
				delayed, groups)
		}
		return ""
	})
}

// grantManualACLs runs the manual's shell commands, with the class behind kafka-acls.sh.
func grantManualACLs(t *testing.T, broker *devstack.SecureKafka) {
	commands := inManual(t, "get-started/kafka.md", "(?s)## ACLs\n.+?```sh\n(.+?)```")[0]
	script := `tool=("$@"); kafka-acls.sh() { "${tool[@]}" "$@"; }; touch client.properties` +
		"\n" + strings.Replace(commands, "...", broker.Brokers(), 1)

	args := append([]string{"-ec", script, "bash"}, broker.Tool("org.apache.kafka.tools.AclCommand")...)
	cmd := exec.CommandContext(t.Context(), "bash", args...)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("running the manual's commands: %v\n%s", err, out)
	}
}
