package setup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

// scriptedAsker answers prompts in order. "" accepts the default.
type scriptedAsker struct{ answers, asked, rejections []string }

func (s *scriptedAsker) Text(_ context.Context, question, defaultValue string) (string, error) {
	if len(s.answers) == 0 {
		return "", io.EOF
	}
	answer := s.answers[0]
	s.answers = s.answers[1:]
	s.asked = append(s.asked, question)
	return cmp.Or(answer, defaultValue), nil
}

func (s *scriptedAsker) Secret(ctx context.Context, question string) (string, error) {
	return s.Text(ctx, question, "")
}

func (s *scriptedAsker) Reject(problem error) {
	s.rejections = append(s.rejections, problem.Error())
}

func TestInit_ErrorIncludesCommandToRetry(t *testing.T) {
	unusedAddress := devtest.FreeAddress(t)
	file := filepath.Join(t.TempDir(), "my file.yaml")
	t.Setenv("MYSQL_PASSWORD", "hunter2")
	ask := &scriptedAsker{answers: []string{"mysql://cdc:hunter2@" + unusedAddress + "/shop"}}
	i := Init{
		File:    file,
		Listen:  DefaultListen,
		Brokers: embeddedKafka,
		Store:   "redis=redis://" + unusedAddress,
		Table:   "products",
		Ask:     ask,
	}

	_, err := i.Run(t.Context())
	want := "kafkasync init --store redis=redis://" + unusedAddress +
		" --table products --database mysql://cdc@" + unusedAddress +
		"/shop --brokers embedded --config '" + file + "'"
	if kept := new(AnswersError); !errors.As(err, &kept) || kept.Command != want {
		t.Errorf("got %#v, want the command %s", err, want)
	}
}

func TestInit_DefaultsToEmbeddedBrokerIfNoKafkaIsRunning(t *testing.T) {
	kafka, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer kafka.Close()

	listening, unusedAddress := kafka.Addr().String(), devtest.FreeAddress(t)
	cache := &draftStore{Target: "redis"}
	for name, tt := range map[string]struct {
		flags       Init
		store       *draftStore
		local, want string
	}{
		"a store":              {Init{}, cache, unusedAddress, embeddedKafka},
		"on a terminal":        {Init{Ask: &scriptedAsker{answers: []string{""}}}, cache, unusedAddress, embeddedKafka},
		"beside a local Kafka": {Init{}, cache, listening, listening},
		"only topics":          {Init{}, nil, unusedAddress, unusedAddress},
		"redstream":            {Init{}, &draftStore{Target: "redstream"}, unusedAddress, unusedAddress},
		"with --kafka-config":  {Init{Properties: []string{"a=b"}}, cache, unusedAddress, unusedAddress},
	} {
		err := tt.flags.chooseKafkaBrokers(t.Context(), tt.store, tt.local)
		if err != nil || tt.flags.Brokers != tt.want {
			t.Errorf("%s: got %q, %v, want %q", name, tt.flags.Brokers, err, tt.want)
		}
	}
}

func TestInit_TemplatesOfAllTargetsAreValid(t *testing.T) {
	for _, kind := range targets.All() {
		url := cmp.Or(kind.LocalURL,
			map[string]string{"postgres": "postgres://writer@db/shop"}[kind.Name], "http://shop/documents")
		s := &draftStore{Name: "products", Table: "public.products", Target: kind.Name, URL: url}
		d := configDraft{
			DataDir: "d", Listen: DefaultListen, Token: "t", Brokers: []string{localKafka},
			Pipeline: "p", Kind: "postgres", URL: "postgres://cdc@db/shop",
		}

		var err error
		d.Store, err = s.renderYAML()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := d.parse("f"); err != nil {
			t.Errorf("%s: %v", kind.Name, err)
		}
		if where, err := renderTemplate(kind.Destination, s); err != nil || where == "" || kind.Purpose == "" {
			t.Errorf("%s: got the destination %q, %v, and the purpose %q, want both",
				kind.Name, where, err, kind.Purpose)
		}
	}
}

func TestCollectSQLToRun_ListsRequiredStatementsBeforeOptionalOnes(t *testing.T) {
	finding := func(severity kafkasync.Severity, sql string) Finding {
		return Finding{Finding: kafkasync.Finding{Severity: severity, SQL: sql}}
	}
	got := collectSQLToRun([]Finding{
		finding(kafkasync.SeverityWarning, "ALTER TABLE v REPLICA IDENTITY FULL;\nCREATE INDEX ON a (b);"),
		finding(kafkasync.SeverityWarning, "GRANT SELECT ON v TO cdc;"),
		finding(kafkasync.SeverityError, "CREATE INDEX ON a (b);"),
		finding(kafkasync.SeverityError, "GRANT a TO cdc; GRANT b TO cdc;"),
		{Finding: kafkasync.Finding{Severity: kafkasync.SeverityError, Fix: "GRANT only_in_the_text TO cdc;"}},
	})

	required, optional, _ := strings.Cut(got, "  Optional")
	const wantRequired = ":\n    GRANT SELECT ON v TO cdc;\n    CREATE INDEX ON a (b);\n" +
		"    GRANT a TO cdc;\n    GRANT b TO cdc;\n"
	const wantOptional = ":\n    ALTER TABLE v REPLICA IDENTITY FULL;\n"
	if !strings.HasSuffix(required, wantRequired) || !strings.HasSuffix(optional, wantOptional) {
		t.Errorf("got\n%s\nwant the required %q and the optional %q", got, wantRequired, wantOptional)
	}
}

func TestCollectSQLToRun_RequiresLimitOnWAL(t *testing.T) {
	const limit = "ALTER SYSTEM SET max_slot_wal_keep_size = 51200;"
	got := collectSQLToRun([]Finding{{Finding: kafkasync.Finding{ID: "P20", Severity: kafkasync.SeverityWarning, SQL: limit}}})

	if !strings.HasPrefix(got, "  Required:") || !strings.HasSuffix(got, "pg_reload_conf()\n") || !strings.Contains(got, limit) {
		t.Errorf("got\n%s\nwant the limit as a required statement, and a reload after it", got)
	}
}

func TestCollectSQLToRun_OmitsRedundantTablesFromGrantStatements(t *testing.T) {
	for fix, want := range map[string]string{
		`GRANT SELECT ON "s"."a", "s"."b" TO "u"; GRANT SELECT ON "s"."a" TO "u";`:    `GRANT SELECT ON "s"."a", "s"."b" TO "u";`,
		`GRANT SELECT ON "s"."a" TO "u"; GRANT SELECT ON "s"."a", "s"."b, c" TO "u";`: `GRANT SELECT ON "s"."a" TO "u";|GRANT SELECT ON "s"."b, c" TO "u";`,
		`GRANT SELECT ON "s"."a" TO "u"; GRANT SELECT ON "s"."a" TO "v";`:             `GRANT SELECT ON "s"."a" TO "u";|GRANT SELECT ON "s"."a" TO "v";`,
		"GRANT SELECT ON `d`.`a` TO u; GRANT SELECT ON `d`.* TO u;":                   "GRANT SELECT ON `d`.* TO u;",
		`BEGIN; A "COMMIT;"; COMMIT; BEGIN; B; COMMIT;`:                               `BEGIN; A "COMMIT;"; COMMIT;|BEGIN; B; COMMIT;`,
		`GRANT SELECT ON "a; GRANT x TO y; -- " TO "u";`:                              `GRANT SELECT ON "a; GRANT x TO y; -- " TO "u";`,
	} {
		steps := strings.Split(strings.TrimSpace(collectSQLToRun([]Finding{{Finding: kafkasync.Finding{SQL: fix}}})),
			"\n    ")
		if got := strings.Join(steps[1:], "|"); got != want {
			t.Errorf("%s: got %s, want %s", fix, got, want)
		}
	}
}

func TestInit_DoesNotRepeatSQLInSuggestedFixes(t *testing.T) {
	for fix, want := range map[string]string{
		"ALTER TABLE v REPLICA IDENTITY FULL; -- writes more WAL":        "run the SQL below -- writes more WAL",
		"GRANT a TO cdc; GRANT b TO cdc;\nCREATE INDEX ON a (b);":        "run the SQL below",
		"ALTER SYSTEM SET wal_level = logical; -- and restart":           "run the SQL below -- and restart",
		"GRANT a TO cdc;\nALTER TABLE v DROP CONSTRAINT c;":              "run the SQL below\nALTER TABLE v DROP CONSTRAINT c;",
		"GRANT SELECT ON v TO cdc; -- or: REVOKE x; GRANT owner TO cdc;": "run the SQL below -- or: REVOKE x; GRANT owner TO cdc;",
	} {
		const sql = "ALTER TABLE v REPLICA IDENTITY FULL; GRANT a TO cdc; GRANT b TO cdc; CREATE INDEX ON a (b); " +
			"ALTER SYSTEM SET wal_level = logical; GRANT SELECT ON v TO cdc;"
		problems := []Finding{{Finding: kafkasync.Finding{Fix: fix, SQL: sql}}}
		if got := replaceSQLWithSeeBelow(problems)[0].Fix; got != want || problems[0].Fix != fix {
			t.Errorf("%q: got %q, want %q", fix, got, want)
		}
	}
}

func TestInit_IndexFlagIsAcceptedForOpenSearchAndRejectedForRedis(t *testing.T) {
	s, err := (&Init{Store: "opensearch=http://search", Table: "public.products", Index: "catalog"}).parseStoreFlags()
	if err != nil {
		t.Fatal(err)
	}
	if err := s.qualifyTableAndDeriveName("", nil); err != nil {
		t.Fatal(err)
	}
	if text, err := s.renderYAML(); err != nil || !strings.Contains(text, "index: catalog\n") {
		t.Errorf("got %v and\n%s\nwant the index catalog", err, text)
	}

	_, err = (&Init{Store: "redis=redis://cache", Table: "products", Index: "catalog"}).parseStoreFlags()
	if !errors.As(err, new(UsageError)) || !strings.Contains(err.Error(), "--index") {
		t.Errorf("got %v, want --index refused for Redis", err)
	}
}
