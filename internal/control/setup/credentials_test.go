package setup

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

func TestPublishedCredential_KnowsTheTablesOfFrameworks(t *testing.T) {
	rules, err := route.New("shop", []route.Rule{{Match: "*.*"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		table, key string
		is         source.BaseType
		want       bool
	}{
		{"django_session", "session_key", source.TypeText, true},
		{"authtoken_token", "key", source.TypeText, true},
		{"sessions", "id", source.TypeText, true},        // Laravel
		{"session", "sid", source.TypeText, true},        // Express
		{"sessions", "sess_id", source.TypeBinary, true}, // Symfony
		{"oauth_auth_codes", "id", source.TypeText, true},
		{"persistent_logins", "series", source.TypeText, true},
		{"UserSession", "id", source.TypeText, true},
		{"SESSION_STORE", "ID", source.TypeText, true},
		{"api_keys", "key", source.TypeText, true},
		{"invitations", "inviteToken", source.TypeText, true},
		{"carts", "session_id", source.TypeText, true},

		{"sessions", "id", source.TypeBigInt, false}, // Rails
		{"talks", "session_id", source.TypeInt, false},
		{"products", "sku", source.TypeText, false},
		{"settings", "key", source.TypeText, false},
		{"possessions", "id", source.TypeText, false},
		{"session_speakers", "id", source.TypeText, false},
		{"tokenizers", "name", source.TypeText, false},
	} {
		d := source.Description{
			Definition: source.Definition{Columns: []string{tt.key, "password"}, PrimaryKey: []string{tt.key}},
			Types:      map[string]source.Type{tt.key: {Base: tt.is}, "password": {Base: source.TypeText}},
		}

		if got := publishedCredential(rules, "public."+tt.table, d); (got == tt.key) != tt.want || got == "password" {
			t.Errorf("%s.%s: got the column %q, want the key: %t", tt.table, tt.key, got, tt.want)
		}
	}
}

func TestInit_SkipsCredentialsOnlyUnderWildcard(t *testing.T) {
	found := catalog{
		tables:      []string{"public.django_session", "public.products"},
		credentials: map[string]string{"public.django_session": "session_key"},
	}

	for patterns, wantSkip := range map[string]bool{"public.*": true, "*.*": true, "public.django_session public.*": false} {
		d := configDraft{DataDir: "data", Listen: DefaultListen, Token: "t", Kind: "postgres", URL: "postgres://cdc@db/shop"}
		d.createTableRules(found, strings.Fields(patterns))

		cfg, err := d.parse("")
		if err != nil {
			t.Fatal(err)
		}
		if first := cfg.Pipelines[0].Rules[0]; first.Match != "public.django_session" || first.Skip != wantSkip {
			t.Errorf("%s: got the first rule %+v, want that of the sessions, with skip: %t", patterns, first, wantSkip)
		}

		text, _ := d.renderYAML()
		if strings.Contains(text, "session_key looks like a credential") != wantSkip {
			t.Errorf("%s: got %s, want the reason: %t", patterns, text, wantSkip)
		}

		cfg, err = config.Parse("", []byte(strings.Replace(text, "skip: true", "skip: false", 1)), os.LookupEnv)
		if err != nil || cfg.Pipelines[0].Rules[0].Skip {
			t.Errorf("%s: got %v after the comment's advice, want the sessions published", patterns, err)
		}
	}
}

// withRulesOfFix returns a config with the rules of a fix, followed by a wildcard.
func withRulesOfFix(t *testing.T, source, fix, schema string) *config.Config {
	t.Helper()
	text := "data_dir: " + t.TempDir() + "\nhttp: {listen: '" + devtest.FreeAddress(t) + "'}\nkafka: embedded\n" +
		"pipelines:\n- name: p\n  source: {" + source + "}\n  tables:\n"
	rules := slicesx.Filter(slices.Collect(strings.Lines(fix)), func(line string) bool { return strings.HasPrefix(line, "  - ") })
	text += strings.Join(rules, "")

	cfg, err := config.Parse("kafkasync.yaml", []byte(text+"  - match: '"+schema+".*'\n"), os.LookupEnv)
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestCredentialsWarning_HasRulesForAnyTableName(t *testing.T) {
	const table = "public.a}, ${HOME} #_token"
	fix := credentialsWarning(map[string]string{table: "key"}).Fix

	rules := withRulesOfFix(t, "postgres: {url: 'postgres://cdc@db/shop'}", fix, "public").Pipelines[0].Rules
	if len(rules) != 2 || rules[0].Match != table || !rules[0].Skip {
		t.Errorf("got %+v from %q, want a skip rule for %s", rules, fix, table)
	}
}

const credentialSchema = `CREATE TABLE products (id INT PRIMARY KEY);
	CREATE TABLE sessions (id BIGINT PRIMARY KEY, session_id VARCHAR(40));
	CREATE TABLE django_session (session_key VARCHAR(40) PRIMARY KEY);
	CREATE TABLE invitations (token VARCHAR(40) PRIMARY KEY);`

// requireCredentialsFound runs check, its fix and init on a database with credentialSchema.
func requireCredentialsFound(t *testing.T, kind, url, schema string) {
	t.Helper()
	check := func(fix string) (warning kafkasync.Finding) {
		found, err := Check(t.Context(), withRulesOfFix(t, kind+": {url: '"+url+"'}", fix, schema))
		if err != nil {
			t.Fatal(err)
		}
		if at := slices.IndexFunc(found, func(f Finding) bool { return f.ID == finding.Credentials }); at >= 0 {
			return found[at].Finding
		}
		return warning
	}

	warning := check("")
	if want := ": " + schema + ".django_session.session_key, " + schema + ".invitations.token"; !strings.HasSuffix(warning.What, want) {
		t.Errorf("got %+v, want a warning that ends with %q", warning, want)
	}
	for _, fix := range []string{warning.Fix, strings.ReplaceAll(warning.Fix, ", skip: true}", "}")} {
		if got := check(fix); got.ID != "" {
			t.Errorf("after %q: got %+v, want no warning", fix, got)
		}
	}

	i := Init{
		File: filepath.Join(t.TempDir(), "kafkasync.yaml"), URL: url, Brokers: embeddedKafka,
		DataDir: t.TempDir(), Listen: devtest.FreeAddress(t),
	}
	result, err := i.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if want := "): " + schema + ".django_session, " + schema + ".invitations\n"; !strings.Contains(result.Summary, want) {
		t.Errorf("got %q, want the skipped tables %q", result.Summary, want)
	}
}

func TestCredentials_AreFoundOnPostgres(t *testing.T) {
	tier.Set(t, tier.Integration)

	url := devtest.Database(t)
	if err := devtest.Postgres(t).Exec(t.Context(), path.Base(url), credentialSchema); err != nil {
		t.Fatal(err)
	}
	requireCredentialsFound(t, "postgres", url, "public")
}

func TestCredentials_AreFoundOnMySQLAndMariaDB(t *testing.T) {
	tier.Set(t, tier.Integration)

	for _, server := range []*devstack.MySQL{devtest.MySQL(t), devtest.MariaDB(t)} {
		name := devtest.DatabaseOnMySQL(t, server)
		if err := server.Exec(t.Context(), name, credentialSchema); err != nil {
			t.Fatal(err)
		}
		requireCredentialsFound(t, server.Flavour(), "mysql://root@"+server.Addr()+"/"+name, name)
	}
}
