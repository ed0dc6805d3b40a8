package config_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

func TestInputs_ListEveryFileAndVariable(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{"password": "x", "q.sql": "SELECT 1"} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	c := mustParse(t, `
cluster:
  nodes: [{id: a, raft: "a:1", http: "a:2"}]
  tls: {cert: node.pem, key: node.key, ca: ca.pem}
http: {token: "${TOKEN}", tls: {cert: web.pem, key: web.key}}
kafka: {brokers: "${BROKERS}", config: {ssl.key.location: kafka.key, client.id: no-file}}
registry: {url: "https://r", ca: registry.pem, token: "${TOKEN}"}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@db/shop?sslrootcert=%2Fdb.pem", password: "${file:password}"}}
    tables: [{match: public.products, key: [id]}]
stores:
  - name: s
    table: public.products
    query_file: q.sql
    embed: [{from: a, to: b, url: "https://e", model: m, ca: embed.pem}]
    opensearch: {url: "https://s", index: p, settings: s.json, cert: s.pem, key: s.key}
`, "TOKEN", "t", "BROKERS", "k:9092")
	if c.StoresProblem != nil {
		t.Fatal(c.StoresProblem)
	}

	var paths []string
	for _, f := range c.Inputs.Files {
		paths = append(paths, f.Path)
	}
	slices.Sort(paths)

	const want = "/db.pem ca.pem embed.pem kafka.key node.key node.pem password q.sql " +
		"registry.pem s.json s.key s.pem web.key web.pem"
	expect(t, "files", strings.Join(paths, " "), want)
	expect(t, "variables", c.Inputs.Variables, []string{"TOKEN", "BROKERS"})
}

const withSecrets = `
http: {token: "${SECRET}", read_token: "${SECRET}"}
kafka: {brokers: [k:9092]}
registry: {url: "https://r", token: "${SECRET}"}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@db/shop", password: "${PASSWORD}"}}
stores:
  - {name: h, table: public.a, http: {url: "https://h", token: "${SECRET}"}}
  - name: s
    table: public.b
    embed: [{from: a, to: b, url: "https://e", model: m, api_key: "${SECRET}", headers: {X-Key: "Key ${SECRET}"}}]
    opensearch: {url: "https://s", index: p, api_key: "${SECRET}"}
`

func TestToken_LosesFinalLineBreakOfItsVariable(t *testing.T) {
	for _, end := range []string{"\n", "\r\n", " \n\n"} {
		c := mustParse(t, withSecrets, "SECRET", "s3cret"+end, "PASSWORD", "p")
		if c.StoresProblem != nil {
			t.Fatal(c.StoresProblem)
		}

		embed := c.Stores[1].Embed[0]
		got := []string{
			c.HTTP.Token, c.HTTP.ReadToken, c.Registry.Token, c.Stores[0].Target.TextSetting("token"),
			c.Stores[1].Target.TextSetting("api_key"), embed.APIKey, strings.TrimPrefix(embed.Headers["X-Key"], "Key "),
		}
		expect(t, "the secrets", got, slices.Repeat([]string{"s3cret"}, len(got)))
		expect(t, "the passwords with a line break", len(c.Inputs.WithLineBreak), 0)
	}
}

func TestToken_WithInnerLineBreakIsRefusedByName(t *testing.T) {
	_, err := parse(withSecrets, "SECRET", "s3cret\nmore", "PASSWORD", "p")

	expectError(t, "parsing", err, "http.token contains a line break")
	if strings.Contains(fmt.Sprint(err), "s3cret") {
		t.Errorf("got %v, want the token hidden", err)
	}
}

// A server that was set up from the same secret expects the line break.
func TestPassword_KeepsFinalLineBreakAndNamesItsVariable(t *testing.T) {
	c := mustParse(t, withSecrets, "SECRET", "s", "PASSWORD", "p\n")

	expect(t, "the password", c.Pipelines[0].Postgres.Password, "p\n")
	expect(t, "the variables", c.Inputs.WithLineBreak, []string{"PASSWORD"})
}

func TestLoadCopy_NamesTheOriginalInProblems(t *testing.T) {
	path := writeTempFile(t, minimal+"unknown: x\n")

	_, err := config.LoadCopy(path, "/etc/original.yaml")

	if err == nil || !strings.HasPrefix(err.Error(), "/etc/original.yaml:6:1:") {
		t.Errorf("got %v, want a problem in /etc/original.yaml", err)
	}
}
