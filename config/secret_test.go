package config_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// Each secret appears in a different kind of position in the file. No part of a secret occurs in
// the wording of any problem.
const secrets = `# password: Zc1Zc2Zc3Zc4
name: kafkasync
http:
  token: Za1Za2Za3Za4
  read_token: "Zb1Zb2Zb3Zb4"
kafka:
  brokers: [127.0.0.1:9092]
  config:
    sasl.password: Zd1Zd2Zd3Zd4
    ssl.key.pem: |
      Ze1Ze2Ze3Ze4
      Zf1Zf2Zf3Zf4
    sasl.username: 'Zg1Zg2Zg3Zg4' # Zh1Zh2Zh3Zh4
    ssl.keystore.password: Zi1Zi2
      Zj1Zj2Zj3Zj4
pipelines:
  - name: shop
    source: {postgres: {password: Zk1Zk2Zk3Zk4, slot: shop, url: postgres://cdc@db/shop}}
    tables: [{match: public.products, payload: [id]}]
  - name: crm
    source:
      postgres:
        url: postgres://cdc:Zl1Zl2Zl3Zl4@db/crm
    tables:
      - match: public.*
        topic: ${TOPIC}
      - {match: "${MATCH}", delay: 0}
  - name: web
    source: {mysql: {password: Zo1Zo2Zo3Zo4, server_id: 7400, url: "mysql://cdc@db/?tls=required"}}
    tables: [{match: shop.*, topic: "web-{table}"}]
  - name: old
    source:
      mariadb:
        url: mysql://cdc:Zp1Zp2Zp3Zp4@db2/
    tables: [{match: shop.*, topic: "old-{table}"}]
`

func secretEnv() func(string) (string, bool) {
	return env("TOPIC", "Zm1Zm2Zm3Zm4", "MATCH", "Zn1.Zn2Zn3")
}

// partOfSecret matches the start of any part of a secret, and the text that follows.
var partOfSecret = regexp.MustCompile(`(?s)Z[a-p].{0,10}`)

// leakedSecret returns a part of a secret that the text contains, or "".
func leakedSecret(text string) string { return partOfSecret.FindString(text) }

// expectErrorWithoutSecret checks that the text of err contains want, but no part of a secret.
func expectErrorWithoutSecret(t *testing.T, what string, err error, want string) {
	t.Helper()

	expectError(t, what, err, want)
	if leakedSecret(fmt.Sprint(err)) != "" {
		t.Errorf("%s: got %v, want no secret", what, err)
	}
}

// To YAML these are a tag and an anchor, and the parser takes the following lines for their value.
func TestParse_PasswordStartingWithYAMLSyntaxGivesOneError(t *testing.T) {
	const file = `kafka: {brokers: [k:9092]}
pipelines:
  - name: shop
    source:
      postgres:
        url: postgres://cdc@db/shop
        password: %s
    tables:
      - match: public.*
`
	for _, password := range []string{"!Za1Za2", "!!Za1Za2", "&Za1Za2", "*Za1Za2"} {
		t.Run(password, func(t *testing.T) {
			_, err := parse(fmt.Sprintf(file, password))

			problems, _ := errors.AsType[config.Problems](err)
			if len(problems) != 1 {
				t.Fatalf("got %v, want one problem", err)
			}

			expect(t, "line", problems[0].Line, 7)
			if fix := problems[0].Fix; !strings.Contains(fix, "in quotes") {
				t.Errorf("got the fix %q, want one that asks for quotes", fix)
			}
			expect(t, "leaked secret", leakedSecret(err.Error()), "")
		})
	}
}

func TestProblems_NeverLeakSecrets(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()

	if _, err := config.Parse("f", []byte(secrets), secretEnv()); err != nil {
		t.Fatalf("the unchanged file: got %v, want no error", err)
	}

	seen := map[string]bool{}
	checkMutation := func(how, text string) {
		_, err := config.Parse("f", []byte(text), secretEnv())
		if err == nil {
			return
		}

		var problems config.Problems
		if !errors.As(err, &problems) {
			t.Fatalf("%s: got %T, want problems", how, err)
		}
		for _, p := range problems {
			seen[p.What] = true
		}

		if piece := leakedSecret(problems.Error()); piece != "" {
			t.Errorf("%s: got %q in the error, want no secret:\n%v\n\nfile:\n%s", how, piece, err, text)
		}
	}

	lines := strings.SplitAfter(secrets, "\n")
	for i := range lines {
		without := strings.Join(lines[:i], "") + strings.Join(lines[i+1:], "")
		checkMutation(fmt.Sprintf("without line %d", i+1), without)
		checkMutation(fmt.Sprintf("line %d twice", i+1), strings.Join(lines[:i+1], "")+strings.Join(lines[i:], ""))
		checkMutation(fmt.Sprintf("line %d indented", i+1), strings.Join(lines[:i], "")+"  "+strings.Join(lines[i:], ""))
	}

	inserts := []string{
		"\n", "\n  ", "\"", "'", "{", "}", "[", "]", ",", ", ", ":", ": ", "#", " #",
		"&", "*", "!", "|", "%", "@", "\t", "- ", "? ", "x", "${", "\\", "\r\n",
	}
	for at := range secrets {
		for i := at % 8; i < len(inserts); i += 8 { // only an eighth of all pairs, to save time
			insert := inserts[i]
			checkMutation(fmt.Sprintf("%q at %d", insert, at), secrets[:at]+insert+secrets[at:])
		}
		checkMutation(fmt.Sprintf("without byte %d", at), secrets[:at]+secrets[at+1:])
		if t.Failed() {
			return // one failure is enough
		}
	}

	if len(seen) < 100 {
		t.Errorf("got %d different problems, want at least 100", len(seen))
	}
}

func TestParse_ErrorNamesUnknownURLParameterUnlessItMayBeSecret(t *testing.T) {
	for url, named := range map[string]string{
		"mysql://cdc@db/?tls=required&socket=x":        "socket",
		"mysql://cdc:one@db/?pool=5&flags=two":         "flags",
		"mysql://cdc@db/?password=one&two=three":       "",
		"mysql://cdc@db/?password=one&sslcipher=three": "sslcipher",
		"mysql://cdc:o@ne?two=three@db/":               "",
	} {
		_, err := parse(withKafkaAndSource("config: {}", `mysql: {url: "`+url+`"}`))

		want := "has an unknown parameter: the supported parameters are tls"
		if named != "" {
			want = "has the unknown parameter " + named + ": the supported parameters are tls"
		}
		expectError(t, url, err, want)

		if got := fmt.Sprint(err); strings.Contains(got, "two") || strings.Contains(got, "three") {
			t.Errorf("%s: got %s, want nothing else of the URL", url, got)
		}
	}
}

func TestConfig_PrintsNoSecrets(t *testing.T) {
	c := mustParse(t, secrets, "TOPIC", "orders", "MATCH", "a.b")

	var log bytes.Buffer
	logger := slog.New(slog.NewJSONHandler(&log, nil))
	logger.Info("loaded", "config", c, "http", c.HTTP, "kafka", c.Kafka, "pipeline", c.Pipelines[1])

	encoded, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}

	out := bytes.NewBuffer(append(log.Bytes(), encoded...))
	for _, format := range []string{"%v", "%+v", "%#v", "%s", "%q"} {
		for _, value := range []any{c, *c, c.HTTP, c.Kafka, c.Pipelines, struct{ C *config.Config }{c}} {
			fmt.Fprintf(out, format+"\n", value)
		}
	}

	printed := out.String()
	if piece := leakedSecret(printed); piece != "" {
		t.Errorf("got %q in the output, want no secret:\n%s", piece, printed)
	}
	for _, want := range []string{"sasl.password", "public.products", "kafkasync_crm", "Token:(set)"} {
		if !strings.Contains(printed, want) {
			t.Errorf("got %s, want %q in it", printed, want)
		}
	}

	expect(t, "token after printing", c.HTTP.Token, "Za1Za2Za3Za4")
	expect(t, "sasl.password after printing", c.Kafka.Properties["sasl.password"], "Zd1Zd2Zd3Zd4")
}

func FuzzParseNeverPanicsAndNeverShowsWhatTheEnvironmentHolds(f *testing.F) {
	f.Add([]byte(minimal))
	f.Add([]byte(secrets))
	f.Add([]byte("${A}: [{&a *a: !b c}, 'd', \"e\\x\", |\n f\n"))
	for _, name := range []string{
		"full.yaml", "problems/rules.yaml", "problems/references.yaml", "problems/anchors.yaml", "problems/unknown-keys.yaml",
	} {
		data, err := os.ReadFile("testdata/" + name)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}

	const value = "Zq1Zq2Zq3Zq4"
	f.Fuzz(func(t *testing.T, data []byte) {
		if bytes.Contains(data, []byte("file:")) && !bytes.Contains(data, []byte("/does/not/exist")) {
			return // a reference would read files of this machine
		}

		c, err := config.Parse("f", data, func(string) (string, bool) { return value, true })
		if (c == nil) == (err == nil) {
			t.Fatalf("got %v and %v, want one of the two", c, err)
		}

		if err == nil {
			for _, p := range c.Pipelines {
				if _, err := route.New(p.Name, p.Rules, p.Encoding); err != nil {
					t.Errorf("routing the rules of a valid file: got %v, want no error", err)
				}
			}
			return
		}

		if strings.Contains(err.Error(), value) && !bytes.Contains(data, []byte(value)) {
			t.Errorf("got %v, want the value of the variable hidden", err)
		}
	})
}

func TestParse_MarksUnsetVariables(t *testing.T) {
	const file = `
kafka: {brokers: [k:9092]}
pipelines:
  - name: shop
    source: {postgres: {url: postgres://cdc@db/shop}}
    tables:
      - {match: public.*, topic: "%s"}
`
	for topic, want := range map[string]bool{"${UNSET}": true, "${table}": false, "${no name}": false} {
		_, err := parse(fmt.Sprintf(file, topic))

		problems, _ := errors.AsType[config.Problems](err)
		if got := slices.ContainsFunc(problems, func(p config.Problem) bool { return p.UnsetVariable }); got != want || err == nil {
			t.Errorf("%s: got %v for %v, want %v", topic, got, err, want)
		}
	}
}
