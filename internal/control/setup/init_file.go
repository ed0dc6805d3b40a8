package setup

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"text/template"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/dburl"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// tokenVariable names the environment variable for http.token. If the variable is set, the
// generated config file refers to it; otherwise init generates a random token.
const tokenVariable = "KAFKASYNC_TOKEN"

// configDraft holds the contents of the config file that 'kafkasync init' will write.
type configDraft struct {
	DataDir, Listen string
	Token           string        // a ${...} reference, or a random token
	Nodes           []config.Node // none: a single node

	Brokers    []string // none: the embedded broker
	Properties []property

	Pipeline string
	Kind     string // postgres, mysql or mariadb
	URL      string // without a password
	Password string // a ${...} reference, or ""
	Cascades string // the value of the key, or ""
	Rules    []draftRule
	Store    string // the store's YAML entry, or ""

	database        string // the database named in a MySQL URL
	passwordInURL   bool   // the URL that the user gave has a password, or refers to one
	passwordEnvVar  string // the environment variable that Password refers to
	literalPassword string // the password, if no variable or file has it yet

	topicPrefix   string
	captured      int      // how many tables the rules publish
	skippedTables []string // tables that cannot be published

	store        *draftStore
	dependencies []string // the other tables that the store's query reads
	unmapped     bool     // the mapping is missing, because the role may not run the query yet
}

type property struct{ Key, Value string }

// draftRule is a table rule for the new config file, together with its YAML comments.
type draftRule struct {
	Match, Topic string
	Skip         bool
	Comments     []string
}

const draftText = `# kafkasync config file. All keys: https://github.com/kafkasync/kafkasync/blob/main/docs/reference/configuration.md
# ${NAME} stands for an environment variable, ${file:/path} for the content of a file.

# The node's state, including its WAL or binlog position. Keep this directory between restarts.
data_dir: {{yaml .DataDir}}

{{if .Nodes -}}
cluster:
  nodes:   # open the raft port only to the other nodes; http is the status page
{{- range .Nodes}}
    - {id: {{.ID}}, raft: {{yaml .Raft}}, http: {{yaml .HTTP}}}
{{- end}}

{{end -}}
http:
{{- if not .Nodes}}
  listen: {{yaml .Listen}}   # the status page
{{- end}}
  token: {{yaml .Token}}   # keep it secret; required by admin commands such as 'kafkasync recover'

{{if not .Brokers -}}
kafka: embedded   # single node only. For a Kafka cluster: {brokers: [HOST:PORT]}
{{- else -}}
kafka:
  brokers: [{{range $n, $b := .Brokers}}{{if $n}}, {{end}}{{yaml $b}}{{end}}]
{{- if .Properties}}
  config:
{{- range .Properties}}
    {{yaml .Key}}: {{yaml .Value}}
{{- end}}
{{- end}}
  # topics: {partitions: 12, replication: 3}   # for topics that kafkasync creates
{{- end}}

pipelines:
  - name: {{yaml .Pipeline}}
    source:
      {{.Kind}}:
        url: {{yaml .URL}}
{{- if .Password}}
        password: {{yaml .Password}}
{{- end}}
{{- if .Cascades}}
    cascades: {{yaml .Cascades}}   # follow publishes the rows that foreign keys change without a binlog event
{{- end}}
{{- if .Rules}}
    # When to publish existing rows. all: at the first start and after missed changes; gaps: only after missed changes; off: never.
    # backfill: all
    tables:   # the first matching rule applies
{{- range .Rules}}{{range .Comments}}
      # {{.}}
{{- end}}
{{- if .Skip}}
      - {match: {{yaml .Match}}, skip: true}
{{- else}}
      - match: {{yaml .Match}}
{{- end}}
{{- if .Topic}}
        topic: {{yaml .Topic}}
{{- end}}
{{- end}}
{{- end}}
{{if .Store}}
stores:
{{.Store}}{{end}}`

// setAdminToken sets http.token, which admin commands require. Setting it during init lets an
// operator run 'kafkasync recover' in an incident without editing the config first. The token is
// random, or refers to KAFKASYNC_TOKEN if that variable is set.
func (d *configDraft) setAdminToken() {
	d.Token = rand.Text()
	if os.Getenv(tokenVariable) != "" {
		d.Token = "${" + tokenVariable + "}"
	}
}

func (d *configDraft) renderYAML() (string, error) { return renderTemplate(draftText, d) }

// renderTemplate executes a template for the config file.
func renderTemplate(form string, values any) (string, error) {
	var text strings.Builder
	parsed := template.Must(template.New("").Funcs(template.FuncMap{"yaml": yamlScalar, "path": yamlPath}).Parse(form))
	if err := parsed.Execute(&text, values); err != nil {
		return "", fmt.Errorf("writing the config file: %w", err)
	}
	return text.String(), nil
}

var (
	// plainScalar matches values that need no quotes in YAML, even inside [ ]: references, names
	// and addresses.
	plainScalar = regexp.MustCompile(`^(\$\{[A-Za-z0-9_:/.-]+\}` +
		`|(\./|/|[A-Za-z])[A-Za-z0-9_./@?=&%+*-]*(:[A-Za-z0-9_./@?=&%+*-]+)*` +
		`|[0-9]+(\.[0-9]+){3}:[0-9]+)$`)
	// yamlWord matches words that YAML reads as a boolean or null.
	yamlWord = regexp.MustCompile(`(?i)^(true|false|yes|no|on|off|null|y|n)$`)
)

// yamlScalar returns a text as YAML, in quotes if it needs them.
func yamlScalar(text string) (string, error) {
	if plainScalar.MatchString(text) && !yamlWord.MatchString(text) {
		return text, nil
	}
	quoted, err := json.Marshal(text) // a JSON string is valid YAML
	return string(quoted), err
}

// yamlPath returns a file's path as YAML. It is absolute, so that commands find the file from any
// working directory.
func yamlPath(path string) (string, error) {
	absolute, err := filepath.Abs(path)
	if err != nil {
		return "", fmt.Errorf("locating %s: %w", path, err)
	}
	return yamlScalar(escapeReferences(absolute))
}

// parse renders the draft and parses it as 'kafkasync run' would. The draft refers to an
// environment variable for the database password. If the user has typed a password, parse uses it
// as that variable's value.
func (d *configDraft) parse(file string) (*config.Config, error) {
	text, err := d.renderYAML()
	if err != nil {
		return nil, err
	}

	cfg, err := config.Parse(file, []byte(text), d.lookupEnv)
	var problems config.Problems
	// Report the problem without its line and column, because the file does not exist yet.
	if errors.As(err, &problems) || err == nil && errors.As(cfg.StoresProblem, &problems) {
		return nil, UsageError{&kafkasync.Fault{Class: kafkasync.Stop, What: problems[0].What, Fix: problems[0].Fix}}
	}
	return cfg, err
}

func (d *configDraft) lookupEnv(name string) (string, bool) {
	if name == d.passwordEnvVar && d.literalPassword != "" {
		return d.literalPassword, true
	}
	return os.LookupEnv(name)
}

// setDatabase translates an application's database URL for the config file, and removes its
// password. A password that is a ${...} reference goes into the config file as it is. A literal
// password is only kept in memory.
func (d *configDraft) setDatabase(address string) error {
	known := address
	if name, ok := strings.CutPrefix(address, "${"); ok {
		known = os.Getenv(strings.TrimSuffix(name, "}"))
	}

	db, err := dburl.Parse(known)
	switch {
	case errors.Is(err, dburl.ErrScheme):
		return usageErrorf("the database needs a URL that starts with postgres://, mysql:// or mariadb://")
	case err != nil:
		return usageErrorf("the database URL %w", err)
	}

	d.Kind = db.Kind
	if d.Kind != dburl.Postgres {
		d.database = db.Database()
	}

	password := db.Password()
	d.passwordInURL = password != ""
	switch {
	case known != address:
		d.URL = address
		return nil
	case isLiteral(address, dburl.Unescape(db.Get("sslpassword"))):
		return usageErrorf("--database contains an sslpassword, which would be written to the config file: " +
			"put the password into an environment variable, and refer to it with 'sslpassword=${SSL_PASSWORD}'")
	case isLiteral(address, password):
		d.literalPassword = password
	default:
		d.Password = password
	}

	d.URL = db.WithoutPassword().Text()
	return nil
}

// defaultSchema returns the schema of a table name that has none. It is "" if a MySQL URL names no
// database.
func (d *configDraft) defaultSchema() string {
	if d.Kind == dburl.Postgres {
		return "public"
	}
	return d.database
}

// isLiteral reports whether a decoded password from address is set, and is no ${...} reference.
func isLiteral(address, password string) bool {
	return password != "" && (!strings.HasPrefix(password, "${") || !strings.Contains(address, password))
}

// urlPassword matches a URL with a literal password, as opposed to a ${...} reference.
var urlPassword = regexp.MustCompile(`(?i)^[a-z+]+://[^/@:]*:([^$/@]|\$[^{])[^/]*@|[?&,]password=([^$]|\$[^{])`)

// holdsPassword reports whether a URL has a literal password. A database URL that cannot be parsed
// may have one.
func holdsPassword(address string) bool {
	db, err := dburl.Parse(address)
	if db.Kind == "" {
		return urlPassword.MatchString(address)
	}
	return isLiteral(address, db.Password()) || isLiteral(address, dburl.Unescape(db.Get("sslpassword"))) ||
		err != nil && (urlPassword.MatchString(address) || strings.Contains(strings.ToLower(address), "password"))
}

// parseKafkaProperties reads the values of --kafka-config.
func parseKafkaProperties(texts []string) ([]property, error) {
	var all []property
	for _, text := range texts {
		key, value, ok := strings.Cut(text, "=")
		secret := strings.Contains(key, "password") || strings.Contains(key, "secret") || strings.HasSuffix(key, ".pem")
		switch {
		case !ok || key == "":
			return nil, usageErrorf("--kafka-config %q is invalid: expected KEY=VALUE", key)
		case secret && !strings.HasPrefix(value, "${"):
			return nil, usageErrorf("--kafka-config %s would put a secret into the config file: put the secret into an environment variable, "+
				"and refer to it with '%[1]s=${KAFKA_PASSWORD}'", key)
		}
		all = append(all, property{key, value})
	}
	return all, nil
}

var invalidNameChars = regexp.MustCompile(`[^a-z0-9]+`)

// pipelineName derives a valid pipeline name from a database name.
func pipelineName(database string) string {
	name := strings.Trim(invalidNameChars.ReplaceAllString(strings.ToLower(database), "_"), "_")
	return cmp.Or(name[:min(len(name), 40)], "main")
}

// joinFirstFewNames joins the first few names, and counts the rest.
func joinFirstFewNames(names []string) string { return human.AbridgedList(names, 8) }
