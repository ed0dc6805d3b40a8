package config_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source/mysql"
	mysqlserver "github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// minimal is the shortest valid file.
const minimal = `kafka: {brokers: ["127.0.0.1:9092"]}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@db/shop"}}
    tables: [{match: public.products}]
`

// env returns an environment with the given pairs of a name and a value.
func env(pairs ...string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		for i := 0; i < len(pairs); i += 2 {
			if pairs[i] == name {
				return pairs[i+1], true
			}
		}
		return "", false
	}
}

// parse parses a file in an environment with the given pairs of a name and a value.
func parse(text string, variables ...string) (*config.Config, error) {
	return config.Parse("kafkasync.yaml", []byte(text), env(variables...))
}

func mustParse(t *testing.T, text string, variables ...string) *config.Config {
	t.Helper()

	c, err := parse(text, variables...)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// withRules returns the minimal file with other table rules.
func withRules(rules string) string {
	return strings.Replace(minimal, "{match: public.products}", rules, 1)
}

// writeTempFile returns the path of a new file with the content.
func writeTempFile(t *testing.T, content string) string {
	t.Helper()

	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// expectError checks that the text of err contains want.
func expectError(t *testing.T, what string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want an error with %q", what, err, want)
	}
}

// expect compares one field of a Config. A whole Config cannot be compared, because a test cannot
// set its unexported fields.
func expect(t *testing.T, what string, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %#v, want %#v", what, got, want)
	}
}

func TestLoad_ReadsFullExampleFile(t *testing.T) {
	t.Setenv("KAFKASYNC_TOKEN", "write-token-of-the-example")
	t.Setenv("READ_TOKEN", "read-token")
	t.Setenv("PGPASSWORD", "p@ss/word?")

	c, err := config.Load("testdata/full.yaml")
	if err != nil {
		t.Fatal(err)
	}

	expect(t, "name", c.Name, "kafkasync")
	expect(t, "data_dir", c.DataDir, "/var/lib/kafkasync")
	expect(t, "cluster", c.Cluster, config.Cluster{
		Nodes: []config.Node{
			{ID: "a", Raft: "10.0.0.1:7400", HTTP: "10.0.0.1:7480", RaftListen: "10.0.0.1:7400", HTTPListen: "10.0.0.1:7480"},
			{ID: "b", Raft: "10.0.0.2:7400", HTTP: "10.0.0.2:7480", RaftListen: "0.0.0.0:7400", HTTPListen: "10.0.0.2:7480"},
			{ID: "c", Raft: "10.0.0.3:7400", HTTP: "10.0.0.3:7480", RaftListen: "10.0.0.3:7400", HTTPListen: ":7480"},
		},
		TLS:             config.ClusterTLS{Cert: "node.pem", Key: "node.key", CA: "ca.pem"},
		ElectionTimeout: 750 * time.Millisecond,
	})

	expect(t, "node before one is chosen", c.NodeID, "")
	if err := c.UseNode("c"); err != nil {
		t.Fatal(err)
	}

	expect(t, "node", c.NodeID, "c")
	expect(t, "raft", []string{c.RaftAddress, c.RaftListen}, []string{"10.0.0.3:7400", "10.0.0.3:7400"})
	expect(t, "http", c.HTTP, config.HTTP{
		Listen: ":7480", Token: "write-token-of-the-example", ReadToken: "read-token",
		TLS: config.TLS{Cert: "web.pem", Key: "web.key"},
	})

	expect(t, "kafka", c.Kafka, kafka.Config{
		Brokers: []string{"127.0.0.1:9092"},
		Topics:  kafka.Topics{Create: true, Partitions: 12, Replication: -1, Delay: 5 * time.Minute},
	})

	expect(t, "postgres", c.Pipelines[0].Postgres, postgres.Config{
		URL:      "postgres://cdc@db1,db2/shop?target_session_attrs=read-write",
		Password: "p@ss/word?", Slot: "kafkasync_shop", Publication: "kafkasync_shop",
	})

	expect(t, "rules", c.Pipelines[0].Rules, []route.Rule{
		{Match: "public.schema_migrations", Skip: true, Topic: "{table}"},
		{
			Match: "public.products", Topic: "products", Payload: []route.Column{{Name: "id", Source: "id"}},
			Key: []string{"id"}, Delay: 5 * time.Minute,
		},
		{Match: "public.*", Topic: "{table}", Delay: 5 * time.Minute},
	})
}

func TestParse_AppliesDefaults(t *testing.T) {
	c := mustParse(t, minimal)

	expect(t, "name", c.Name, "kafkasync")
	expect(t, "data_dir", c.DataDir, "./data")
	expect(t, "node", c.NodeID, "a")
	expect(t, "cluster", c.Cluster, config.Cluster{ElectionTimeout: 500 * time.Millisecond})
	expect(t, "http", c.HTTP, config.HTTP{Listen: "127.0.0.1:7480"})
	expect(t, "topics", c.Kafka.Topics,
		kafka.Topics{Create: true, Delay: 5 * time.Minute})

	expect(t, "slot", c.Pipelines[0].Postgres.Slot, "kafkasync_shop")
	expect(t, "publication", c.Pipelines[0].Postgres.Publication, "kafkasync_shop")
	expect(t, "encoding", c.Pipelines[0].Encoding, route.Encoding{})
	expect(t, "rules", c.Pipelines[0].Rules, []route.Rule{
		{Match: "public.products", Topic: "{table}", Delay: 5 * time.Minute},
	})
}

func TestParse_SetsEveryField(t *testing.T) {
	c := mustParse(t, `
name: shop-sync
data_dir: /data
http: {listen: ":80"}
kafka:
  brokers: [a:1, "b:2, c:3"]
  config: {linger.ms: 5, socket.keepalive.enable: true, compression.type: zstd, "sasl.password": 'x'}
  topics: {create: false, partitions: "${PARTITIONS}", replication: 3, config: {retention.ms: 86400000}}
pipelines:
  - name: p1
    source:
      postgres: {url: "postgresql://u%40x@[::1]:5433,h2:5434/db?sslmode=verify-full", slot: s_1, publication: Pub}
    bigint: string
    binary: base64
    tables:
      - match: "*.orders_?"
        topic: "{pipeline}.{schema}.{table}"
        payload: [id, {title: name, n: count}, 'state']
        key:
        - tenant
        - id
        delay: 1d12h
        truncate: skip
      - {match: shop.items, delay: 0, tombstones: true}
`, "PARTITIONS", "24")

	expect(t, "name", c.Name, "shop-sync")
	expect(t, "data_dir", c.DataDir, "/data")
	expect(t, "listen", c.HTTP.Listen, ":80")
	expect(t, "kafka", c.Kafka, kafka.Config{
		Brokers: []string{"a:1", "b:2", "c:3"},
		Properties: map[string]string{
			"linger.ms": "5", "socket.keepalive.enable": "true", "compression.type": "zstd", "sasl.password": "x",
		},
		Topics: kafka.Topics{
			Partitions: 24, Replication: 3, Config: map[string]string{"retention.ms": "86400000"}, Delay: 36 * time.Hour,
		},
	})

	p := c.Pipelines[0]
	expect(t, "postgres", p.Postgres, postgres.Config{
		URL: "postgresql://u%40x@[::1]:5433,h2:5434/db?sslmode=verify-full", Slot: "s_1", Publication: "Pub",
	})
	expect(t, "encoding", p.Encoding, route.Encoding{BigintAsString: true, BinaryAsBase64: true})

	expect(t, "rules", p.Rules, []route.Rule{
		{
			Match: "*.orders_?", Topic: "{pipeline}.{schema}.{table}",
			Payload: []route.Column{
				{Name: "id", Source: "id"},
				{Name: "title", Source: "name"},
				{Name: "n", Source: "count"},
				{Name: "state", Source: "state"},
			},
			Key: []string{"tenant", "id"}, Delay: 36 * time.Hour, Truncate: route.SkipTruncate,
		},
		{Match: "shop.items", Topic: "{table}", Tombstones: true},
	})
}

const mysqlCluster = `
name: sync
kafka: {brokers: ["127.0.0.1:9092"]}
cluster:
  nodes:
    - {id: a, raft: "h1:7400", http: "h1:7480"}
    - {id: b, raft: "h2:7400", http: "h2:7480"}
    - {id: c, raft: "h3:7400", http: "h3:7480"}
pipelines:
  - name: shop
    source:
      mysql: {url: "mysql://cdc@db1:3307,[::1]/?tls=verify-full&ssl-ca=ca.pem", password: "${PASSWORD}", server_id: 7400}
    tables: [{match: "shop.*"}]
  - name: crm
    source: {mariadb: {url: "mariadb://c%40c@db1:3307"}}
    tables: [{match: "*.*"}, {match: "mysql.user"}]
`

func TestParse_SetsMySQLFields(t *testing.T) {
	c := mustParse(t, mysqlCluster, "PASSWORD", "p@ss/word?")

	shop := c.Pipelines[0]
	expect(t, "schemas that a wildcard does not match", shop.Rules[0].Spares, mysql.SystemSchemas())
	expect(t, "mysql", shop.MySQL, mysql.Config{
		Flavour:  "mysql",
		URL:      "mysql://cdc@db1:3307,[::1]/?tls=verify-full&ssl-ca=ca.pem",
		Password: "p@ss/word?",
		ServerID: 7400,
	})
	expect(t, "postgres", shop.Postgres, postgres.Config{})

	crm := c.Pipelines[1]
	expect(t, "flavour", crm.MySQL.Flavour, "mariadb")
	if err := validateMySQL(crm.MySQL); err != nil {
		t.Errorf("validating the source: got %v, want no error", err)
	}
}

func TestParse_DerivesServerIDFromInstallationName(t *testing.T) {
	serverIDOf := func(name, password string) uint32 {
		file := strings.Replace(mysqlCluster, "name: sync", "name: "+name, 1)
		return mustParse(t, file, "PASSWORD", password).Pipelines[1].MySQL.ServerID
	}

	id := serverIDOf("sync", "p@ss/word?")
	if id < 1<<30 || id >= 1<<31 || id%16 != 0 {
		t.Errorf("got the server id %d, want one from 2^30 to 2^31 with room for 16 nodes", id)
	}

	expect(t, "server id with the same name", serverIDOf("sync", "x"), id)
	if renamed := serverIDOf("sync2", "x"); renamed == id {
		t.Errorf("another name: got the server id %d again, want a different one", id)
	}
}

func TestNodeNumber_IsPositionInNodeList(t *testing.T) {
	c := mustParse(t, mysqlCluster, "PASSWORD", "x")
	c.HTTP.Token = "0123456789abcdef"

	for id, want := range map[string]int{"a": 0, "b": 1, "c": 2} {
		if err := c.UseNode(id); err != nil {
			t.Fatal(err)
		}
		expect(t, "number of node "+id, c.NodeNumber(), want)
	}
}

// The source must accept each URL that the configuration accepts, after its translation.
func TestParse_AcceptsSameMySQLURLsAsBinlogReader(t *testing.T) {
	for url, want := range map[string]bool{
		"mysql://cdc@db": true,
		"mariadb://cdc:p%2Fq@db1:1,[::1]:3306,db3/?tls=required":   true,
		"mysql://cdc@db/?tls=required&ssl-ca=x":                    false,
		"jdbc:mysql://db/shop?user=c@c&password=a/b?c&useSSL=true": true,
		"mysql://cdc@db/?tls=off":                                  false,
		"mysql://cdc@db/?tls=required&tls=required":                false,
		"mysql://cdc@db/?tls=":                                     false,
		"mysql://cdc@db/?socket=x":                                 false,
		"mysql://cdc@db:0/":                                        false,
		"mysql://cdc@db,/":                                         false,
		"mysql://@db/":                                             false,
		"mysql://db/":                                              false,
		"http://cdc@db/":                                           false,
	} {
		c, err := parse(strings.Replace(minimal, `postgres: {url: "postgres://cdc@db/shop"}`, `mysql: {url: "`+url+`"}`, 1))
		if (err == nil) != want {
			t.Errorf("parsing %s: got %v, want valid: %t", url, err, want)
		}

		if err == nil {
			url = c.Pipelines[0].MySQL.URL
		}
		err = validateMySQL(mysql.Config{Flavour: mysql.MySQL, URL: url, ServerID: 1})
		if (err == nil) != want {
			t.Errorf("giving %s to the source: got %v, want valid: %t", url, err, want)
		}
	}
}

// Each file leaves out quotes as users do, and must have the same meaning as the file with all
// quotes.
func TestParse_AcceptsUnambiguousUnquotedValues(t *testing.T) {
	const quoted = `
http: {token: "T", listen: "127.0.0.1:7480"}
kafka: {brokers: ["h1:9092", "h2:9093"], config: {"sasl.password": "P"}, topics: {create: true}}
pipelines:
  - name: shop
    bigint: string
    source: {postgres: {url: "postgres://cdc@db:5432/shop", password: "W"}}
    tables: [{match: "*.products", topic: "{schema}.{table}", payload: ["id", {"title": "name"}]}, {match: "*.*", topic: "{pipeline}-{table}"}]
`
	vars := []string{
		"HOST", "h1",
		"SECOND", "h2:9093",
		"BOTH", "h1:9092,h2:9093",
		"LIST", `[ "h1:9092", 'h2:9093' ]`,
		"P", "P",
	}

	for name, replace := range map[string][]string{ // pairs of the old text and the new one
		"brokers in a list":                   {`["h1:9092", "h2:9093"]`, `[h1:9092, h2:9093]`},
		"brokers as one text":                 {`["h1:9092", "h2:9093"]`, `"h1:9092, h2:9093"`},
		"brokers of a variable":               {`["h1:9092", "h2:9093"]`, `${BOTH}`},
		"brokers of a variable with brackets": {`["h1:9092", "h2:9093"]`, `${LIST}`},
		"brokers of two variables":            {`["h1:9092", "h2:9093"]`, `[${HOST}:9092, ${SECOND}]`},
		"a list on lines of its own":          {`["h1:9092", "h2:9093"]`, "[\n  h1:9092,\n  h2:9093\n  ]"},
		"a URL":                               {`"postgres://cdc@db:5432/shop"`, `postgres://cdc@db:5432/shop`},
		"patterns":                            {`"*.products"`, `*.products`, `"*.*"`, `*.*`},
		"placeholders": {
			`"{schema}.{table}"`, `{schema}.{table}`,
			`"{pipeline}-{table}"`, `{pipeline}-{table}`,
		},
		"a column renamed without a blank": {`{"title": "name"}`, `title:name`},
		"a reference for a password":       {`"P"`, `${P}`},
		"a switch as Python writes it":     {`create: true`, `create: True`},
		"a switch as older YAML has it":    {`create: true`, `create: yes`},
		"a choice in capitals":             {`bigint: string`, `bigint: STRING`},
	} {
		file := strings.NewReplacer(replace...).Replace(quoted)
		if file == quoted {
			t.Errorf("%s: got an unchanged file, want a replacement", name)
		}

		got := mustParse(t, file, vars...)
		got.Inputs.Variables = nil
		expect(t, name, got, mustParse(t, quoted))
	}
}

func TestParse_KeepsPasswordVerbatim(t *testing.T) {
	passwords := []string{"@x", "%x", "*.x", "x@y%z*", "0123", "1e3", "1_000", "true", "a{b}c", ".5", "$${x}", "x!", ",x"}

	for _, written := range passwords {
		want := strings.ReplaceAll(written, "$$", "$")

		c := mustParse(t, minimal+"http:\n  token: "+written+"\n")
		expect(t, "on a line of its own", c.HTTP.Token, want)

		if !strings.Contains(written, ",") && written != "a{b}c" {
			c := mustParse(t, minimal+"http: {token: "+written+", listen: \":1\"}\n")
			expect(t, "in braces", c.HTTP.Token, want)
		}
	}
}

func TestParse_ReadsDelayInAllDurationUnits(t *testing.T) {
	for written, want := range map[string]time.Duration{
		"0": 0, "0s": 0, "1s": time.Second, "1500ms": 1500 * time.Millisecond, "1.5s": 1500 * time.Millisecond,
		"1h30m": 90 * time.Minute, "7d": 7 * 24 * time.Hour, "1d1s": 24*time.Hour + time.Second,
	} {
		c := mustParse(t, withRules("{match: public.products, delay: "+written+"}"))
		expect(t, "delay: "+written, c.Pipelines[0].Rules[0].Delay, want)
	}
}

func TestParse_InvalidDelayErrorNamesBounds(t *testing.T) {
	delays := []string{"300", "-5m", "999ms", "7d1s", "8d", "1.0001s", "5 m", "d", "1d-1s", "1000000d", "true"}

	for _, written := range delays {
		_, err := parse(withRules("{match: public.products, delay: " + written + "}"))
		expectError(t, "delay: "+written, err, "1s to 7d")
	}
}

func TestParse_RecordsLongestDelay(t *testing.T) {
	const more = `
  - name: crm
    source: {postgres: {url: "postgres://cdc@db/crm"}}
    tables: [{match: public.people, delay: 2h}, {match: public.log, skip: true}, {match: "public.*", delay: 0}]
`
	c := mustParse(t, strings.TrimSpace(minimal)+more)
	expect(t, "longest delay", c.Kafka.Topics.Delay, 2*time.Hour)

	c = mustParse(t, withRules("{match: public.products, delay: 0}"))
	expect(t, "longest delay without any", c.Kafka.Topics.Delay, time.Duration(0))
}

func TestParse_DoesNotExpandEnvReferencesRecursively(t *testing.T) {
	fileWith := func(content string) string { return "${file:" + writeTempFile(t, content) + "}" }

	for written, want := range map[string]string{
		"${A}":                       "x${B}",
		"a${A}b${A}c":                "ax${B}bx${B}c",
		"$${A}":                      "${A}",
		"$$${A}":                     "$${A}",
		"$A $ {A}":                   "$A $ {A}",
		fileWith("from file\n"):      "from file",
		fileWith("from file\r\n"):    "from file",
		fileWith("from file\n\n"):    "from file\n",
		fileWith("from file") + "-1": "from file-1",
	} {
		c := mustParse(t, minimal+"data_dir: '"+written+"'\n", "A", "x${B}")
		expect(t, written, c.DataDir, want)
	}
}

func TestParse_RejectsReferencesThatCannotBeExpanded(t *testing.T) {
	dir := t.TempDir()
	empty := writeTempFile(t, "\n")

	for _, written := range []string{
		"${B}", "${}", "${A-B}", "${A:-x}", "${A",
		"${file:}", "${file:" + dir + "}", "${file:" + dir + "/none}", "${file:" + empty + "}", "${file:/dev/zero}",
	} {
		if _, err := parse(minimal+"http: {token: '"+written+"'}\n", "A", "x"); err == nil {
			t.Errorf("%s: got no error, want one", written)
		}
	}
}

func TestParse_ResolvesAnchors(t *testing.T) {
	c := mustParse(t, `
kafka: {brokers: &b ["127.0.0.1:9092"]}
pipelines:
  - name: one
    source: {postgres: {url: &url "postgres://cdc@db/shop"}}
    tables: [&rule {match: public.products, payload: [id]}]
  - name: two
    source: {postgres: {url: *url}}
    tables: [{match: "crm.*"}]
`)

	expect(t, "url", c.Pipelines[1].Postgres.URL, "postgres://cdc@db/shop")
}

func inUTF16(text string, order binary.AppendByteOrder) string {
	var encoded []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		encoded = order.AppendUint16(encoded, unit)
	}
	return string(encoded)
}

func TestParse_AcceptsOtherEncodingsAndLineEndings(t *testing.T) {
	want := mustParse(t, minimal)

	for name, file := range map[string]string{
		"unquoted, behind a comment": strings.Replace(minimal, `["127.0.0.1:9092"]`, "# a comment\n  [127.0.0.1:9092]", 1),
		"with CRLF":                  strings.ReplaceAll(minimal, "\n", "\r\n"),
		"with a byte order mark":     "\ufeff" + minimal,
		"as little-endian UTF-16":    inUTF16(minimal, binary.LittleEndian),
		"as big-endian UTF-16":       inUTF16(minimal, binary.BigEndian),
		"with a document start":      "---\n" + minimal + "...\n",
	} {
		expect(t, name, mustParse(t, file), want)
	}
}

func TestProblem_LineAndColumnAreOneBased(t *testing.T) {
	const file = "# ours\n\nhttp: # of one node\n  listen: ü\n\n" + minimal

	for _, end := range []string{"\n", "\r\n", "\r"} {
		_, err := config.Parse("f", []byte(strings.ReplaceAll(file, "\n", end)), env())

		var problems config.Problems
		if !errors.As(err, &problems) || len(problems) != 1 {
			t.Fatalf("lines that end with %q: got %v, want one problem", end, err)
		}

		if p := problems[0]; p.Line != 4 || p.Column != 11 || p.File != "f" {
			t.Errorf("lines that end with %q: got %s:%d:%d, want f:4:11", end, p.File, p.Line, p.Column)
		}
	}
}

func TestUseNode_ValidatesNodeID(t *testing.T) {
	c := mustParse(t, minimal)
	if err := c.UseNode("b"); err != nil || c.NodeID != "b" {
		t.Errorf("without cluster: got %v and node %q, want node b", err, c.NodeID)
	}

	if err := c.UseNode("../b"); err == nil {
		t.Error("an id that leaves data_dir: got no error, want one")
	}
}

func TestUseNode_AcceptsOnlyListedNode(t *testing.T) {
	c := mustParse(t, minimal+"cluster: {nodes: [{id: n1}]}\n")
	expect(t, "node", c.NodeID, "n1")

	for _, id := range []string{"n1", ""} {
		if err := c.UseNode(id); err != nil || c.NodeID != "n1" {
			t.Errorf("choosing %q of one: got %v and node %q, want n1", id, err, c.NodeID)
		}
	}

	expectError(t, "a node that is not listed", c.UseNode("n2"), `only node "n1"`)
}

func TestUseNode_RequiresNodeIDIfFileListsSeveralNodes(t *testing.T) {
	c := mustParse(t, minimal+`http: {token: 0123456789abcdef}
cluster:
  nodes:
    - {id: a, raft: "h1:7400", http: "h1:7480"}
    - {id: b, raft: "h2:7400", http: "h2:7480", raft_listen: ":7400", http_listen: "127.0.0.1:80"}
    - {id: c, raft: "h3:7400", http: "h3:7480"}
`)

	for id, want := range map[string]string{
		"": `the config file lists nodes "a", "b" and "c" under cluster.nodes: ` +
			`specify which node to run with --node or KAFKASYNC_NODE`,
		"d": `choosing node "d": the config file lists only nodes "a", "b" and "c" under cluster.nodes`,
	} {
		expectError(t, fmt.Sprintf("choosing %q", id), c.UseNode(id), want)
	}

	if err := c.UseNode("b"); err != nil {
		t.Fatal(err)
	}

	expect(t, "node", c.NodeID, "b")
	expect(t, "raft", c.RaftAddress, "h2:7400")
	expect(t, "raft_listen", c.RaftListen, ":7400")
	expect(t, "http_listen", c.HTTP.Listen, "127.0.0.1:80")
}

// A cluster has two nodes once one of three was removed, and four once one was added.
func TestParse_AcceptsAnyNumberOfNodes(t *testing.T) {
	for n := 1; n <= 5; n++ {
		var nodes []string
		for i := range n {
			nodes = append(nodes, fmt.Sprintf("{id: n%d, raft: 'h%[1]d:7400', http: 'h%[1]d:7480'}", i))
		}

		c := mustParse(t, minimal+"cluster: {nodes: ["+strings.Join(nodes, ", ")+"]}\n")
		expect(t, "number of nodes", len(c.Cluster.Nodes), n)
	}
}

func TestLoad_ErrorIncludesPathOfUnreadableFile(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "kafkasync.yaml")
	_, err := config.Load(missing)
	expectError(t, "a missing file", err, missing)

	if _, err := config.Load(t.TempDir()); err == nil {
		t.Error("a directory: got no error, want one")
	}
}

// fullFileWithoutReferences returns the full example, with a text in place of each variable.
func fullFileWithoutReferences(t *testing.T) string {
	t.Helper()

	text := readText(t, "testdata/full.yaml")
	for _, name := range []string{"KAFKASYNC_TOKEN", "READ_TOKEN", "PGPASSWORD"} {
		text = strings.ReplaceAll(text, "${"+name+"}", "secret")
	}
	return text
}

// Every value of the file in turn is a reference that cannot be expanded.
func TestLoadPart_IgnoresUnsetEnvVarsInUnusedKeys(t *testing.T) {
	t.Setenv("EMPTY", "")
	file := fullFileWithoutReferences(t)

	value := regexp.MustCompile(`(?m)^[^#\n]*?[a-z_]: ([^\s#{}\[\],]+)|, [a-z_]+: ([^\s#{}\[\],]+)`)
	matches := value.FindAllStringSubmatchIndex(file, -1)
	if len(matches) < 40 {
		t.Fatalf("got %d values, want at least 40", len(matches))
	}

	for _, at := range matches {
		from, to := max(at[2], at[4]), max(at[3], at[5])
		for _, reference := range []string{"${NOT_SET}", "${file:/no/such/file}", "${EMPTY}"} {
			path := writeTempFile(t, file[:from]+reference+file[to:])
			if _, err := config.LoadPart(path); err != nil {
				t.Errorf("%s in place of %s: got %v, want no error", reference, file[from:to], err)
			}
		}
	}
}

func TestLoadPart_RequiresEnvVarsOnlyInUsedKeys(t *testing.T) {
	file := strings.Replace(fullFileWithoutReferences(t), "token: secret", "token: ${NOT_SET}", 1)

	c, err := config.LoadPart(writeTempFile(t, file), "http.read_token", "pipelines.name")
	if err != nil {
		t.Fatal(err)
	}
	expect(t, "read_token", c.HTTP.ReadToken, "secret")
	expect(t, "pipeline", c.Pipelines[0].Name, "shop")

	path := writeTempFile(t, strings.Replace(file, "name: shop", "name: ${NOT_SET}", 1))
	for _, key := range []string{"http", "http.token", "pipelines.name"} {
		_, err := config.LoadPart(path, key)
		if err == nil || strings.Count(err.Error(), "NOT_SET is not set") != 1 {
			t.Errorf("using %s: got %v, want one problem", key, err)
		}
	}
}

// Release v0.1.0 has accepted these files, so an upgrade must not keep a node from
// starting.
func TestParse_AcceptsFilesOfFirstRelease(t *testing.T) {
	// The rule sends truncates to a compacted topic.
	tombstones := withRules("{match: public.products, delay: 0, tombstones: true}")
	mustParse(t, strings.Replace(tombstones, `9092"]`, `9092"], topics: {config: {cleanup.policy: compact}}`, 1))

	mustParse(t, "data_dir: “data”\n"+minimal)

	const pipeline = `kafka: {brokers: ["k:9092"]}
pipelines:
  - {name: shop, source: {postgres: {url: "postgres://cdc@db/shop", publication: “kafkasync_shop”}}, tables: [match:public.products]}
  - {name: crm, source: {postgres: {url: "postgres://cdc@db/crm"}}, tables: [{match: crm.people, payload: &ids [id, title:name]}]}
`
	c := mustParse(t, pipeline)

	expect(t, "publication", c.Pipelines[0].Postgres.Publication, "“kafkasync_shop”")
	expect(t, "match", c.Pipelines[0].Rules[0].Match, "public.products")
	expect(t, "payload", c.Pipelines[1].Rules[0].Payload,
		[]route.Column{{Name: "id", Source: "id"}, {Name: "title", Source: "name"}})
}

// The file is valid once all of its references are expanded.
func TestLoadPart_UnsetEnvVarsCauseNoFalseConflicts(t *testing.T) {
	const text = `
kafka: {brokers: ["127.0.0.1:9092"], topics: {config: {cleanup.policy: compact}}}
pipelines:
  - name: ${STAGE}_shop
    source: {postgres: {url: "postgres://cdc@db/shop"}}
    tables:
      - {match: "${STAGE}.products", topic: products, delay: 0, truncate: skip}
      - {match: eu.orders, topic: "${STAGE}-eu", delay: 0, truncate: "${TRUNCATE}"}
      - {match: us.orders, topic: "${STAGE}-us", delay: 0, truncate: skip, touches: [{live.products: {id: product_id}}]}
  - name: ${STAGE}_crm
    source: {postgres: {url: "postgres://cdc@db/crm"}}
    tables: [{match: crm.people, topic: "{pipeline}", delay: 0, truncate: skip}]
  - name: ${STAGE}_a
    source: {mysql: {url: "mysql://cdc@db"}}
    tables: [{match: shop.a, delay: 0, truncate: skip}]
  - name: ${STAGE}_b
    source: {mysql: {url: "mysql://cdc@db"}}
    tables: [{match: shop.b, delay: 0, truncate: skip}]
`
	mustParse(t, text, "STAGE", "live", "TRUNCATE", "skip")

	if _, err := config.LoadPart(writeTempFile(t, text), "http.read_token"); err != nil {
		t.Errorf("got %v, want no error", err)
	}
}

func validateMySQL(cfg mysql.Config) error {
	_, err := mysqlserver.NewDialer(cfg, "", "", nil)
	return err
}
