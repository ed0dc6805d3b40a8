package setup

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// exchange is a part of a question, the answer, and a part of the reason for rejecting that answer.
type exchange struct{ question, answer, rejection string }

// converse lets run hold a dialogue, and checks that it goes as given.
func converse(t *testing.T, i *Init, dialogue []exchange, run func(context.Context) error) {
	t.Helper()
	ask := &scriptedAsker{}
	var questions, rejections []string
	for _, e := range dialogue {
		ask.answers = append(ask.answers, e.answer)
		questions = append(questions, e.question)
		if e.rejection != "" {
			rejections = append(rejections, e.rejection)
		}
	}

	i.Ask = ask
	if err := run(t.Context()); err != nil {
		t.Errorf("got %v, want no error", err)
	}

	if !slices.EqualFunc(ask.asked, questions, strings.Contains) {
		t.Fatalf("got the questions %q, want %q", ask.asked, questions)
	}
	if !slices.EqualFunc(ask.rejections, rejections, strings.Contains) {
		t.Errorf("got the rejections %q, want %q", ask.rejections, rejections)
	}
	if said := strings.Join(append(ask.asked, ask.rejections...), "\n"); strings.Contains(said, "hunter2") {
		t.Errorf("got %q, want no password", said)
	}
}

func unsetenv(t *testing.T, name string) {
	t.Helper()
	t.Setenv(name, "") // restores the value afterwards
	if err := os.Unsetenv(name); err != nil {
		t.Fatal(err)
	}
}

func TestInit_OffersTablesAndSurvivesTypoInEachAnswer(t *testing.T) {
	tier.Set(t, tier.Integration)
	unsetenv(t, "PGPASSWORD")
	url := devtest.Database(t)
	unusedAddress := devtest.FreeAddress(t)
	err := devtest.Postgres(t).Exec(t.Context(), filepath.Base(url), `
		CREATE TABLE authors (id int PRIMARY KEY);
		CREATE TABLE books (id int PRIMARY KEY, title text)`)
	if err != nil {
		t.Fatal(err)
	}

	t.Chdir(t.TempDir())
	for file, query := range map[string]string{
		"wrong.sql": "SELECT id, titel FROM books",
		"books.sql": "SELECT id, title FROM books",
	} {
		if err := os.WriteFile(file, []byte(query), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	var i *Init
	var result *Result
	run := func(ctx context.Context) (err error) {
		result, err = i.Run(ctx)
		return err
	}
	const tables = "2 tables: public.authors, public.books"

	i = &Init{File: LocalFile, Listen: devtest.FreeAddress(t), Brokers: embeddedKafka}
	converse(t, i, []exchange{
		{"Database URL", "postgers://cdc@" + unusedAddress, "starts with postgres://"},
		{"Database URL", url + "x", ""},
		{"Database password", "", "does not exist"},
		{"Database URL", url, ""},
		{"Database password", "hunter2", ""},
		{"What should be kept in sync", "reddis", "did you mean redis?"},
		{"Your choice", "redis", ""},
		{"URL of the target", "http://" + unusedAddress, "redis://"},
		{"URL of the target", "redis://:hunter2@" + unusedAddress, "contains a password"},
		{"URL of the target", "redis://" + unusedAddress, ""},
		{tables, "boks", "did you mean public.books?"},
		{"Table with one row", "books", ""},
		{"File with the SELECT", "book.sql", "book.sql cannot be used: no such file"},
		{"File with the SELECT", "wrong.sql", "correct wrong.sql, and try again"},
		{"File with the SELECT", "books.sql", ""},
	}, run)

	t.Setenv("PGPASSWORD", "hunter2")
	cfg, err := config.Load(LocalFile)
	if err != nil {
		t.Fatal(err)
	}
	if len(cfg.Stores) != 1 || cfg.Stores[0].Table != "public.books" ||
		!strings.Contains(cfg.Stores[0].Query, "title") {
		t.Errorf("got the stores %+v, want one with the accepted answers", cfg.Stores)
	}
	if !strings.Contains(result.Next, "export PGPASSWORD") {
		t.Errorf("got the next steps %q, want one that sets the typed password", result.Next)
	}

	// The file now exists, and names the database.
	i = &Init{File: LocalFile, Store: "redis=redis://" + unusedAddress}
	converse(t, i, []exchange{
		{tables, "autors", "did you mean public.authors?"},
		{"Table with one row", "authors", ""},
		{"File with the SELECT", "", ""},
	}, run)
	if result == nil || !strings.Contains(result.Summary, "table: public.authors") {
		t.Errorf("got %+v, want the lines of a second store", result)
	}
}

// Applications often reach MariaDB by a mysql:// URL.
func TestInit_OffersTablesOfMariaDB(t *testing.T) {
	tier.Set(t, tier.Integration)
	unsetenv(t, "MYSQL_PASSWORD")
	server := devtest.MariaDB(t)
	name := devtest.DatabaseOnMySQL(t, server)
	if err := server.Exec(t.Context(), name, "CREATE TABLE books (id int PRIMARY KEY)"); err != nil {
		t.Fatal(err)
	}

	i := &Init{
		File: filepath.Join(t.TempDir(), LocalFile), DataDir: t.TempDir(), Listen: devtest.FreeAddress(t),
		Brokers: embeddedKafka, Store: "redis=redis://" + devtest.FreeAddress(t),
	}
	converse(t, i, []exchange{
		{"Database URL", strings.Replace(server.URL(name), "mariadb://", "mysql://", 1), ""},
		{"Database password", "", ""},
		{"1 table: " + name + ".books", "boks", "did you mean " + name + ".books?"},
		{"Table with one row", "books", ""},
		{"File with the SELECT", "", ""},
	}, func(ctx context.Context) error {
		_, err := i.Run(ctx)
		return err
	})
}

func TestInit_FollowsCascadesUnlessTheFlagDeclines(t *testing.T) {
	tier.Set(t, tier.Integration)
	unsetenv(t, "MYSQL_PASSWORD")

	server := devtest.MariaDB(t)
	name := devtest.DatabaseOnMySQL(t, server)
	err := server.Exec(t.Context(), name, "CREATE TABLE authors (id int PRIMARY KEY); "+
		"CREATE TABLE books (id int PRIMARY KEY, author int, "+
		"FOREIGN KEY (author) REFERENCES authors (id) ON DELETE CASCADE)")
	if err != nil {
		t.Fatal(err)
	}

	for mode, declines := range map[string]bool{"": false, "off": true} {
		i := &Init{
			File: filepath.Join(t.TempDir(), LocalFile), DataDir: t.TempDir(), Listen: devtest.FreeAddress(t),
			Brokers: embeddedKafka, URL: server.URL(name), Tables: []string{name + ".books"}, Cascades: mode,
		}

		var result *Result
		converse(t, i, []exchange{{"Database password", "", ""}}, func(ctx context.Context) (err error) {
			result, err = i.Run(ctx)
			return err
		})

		text, err := os.ReadFile(i.File)
		if err != nil || strings.Contains(string(text), "cascades:") != declines {
			t.Errorf("%q: got %v and\n%s\nwant the key: %t", mode, err, text, declines)
		}
		if warns := slices.ContainsFunc(result.Problems, func(f Finding) bool { return f.ID == "R09" }); warns != declines {
			t.Errorf("%q: got %+v, want a warning only with the key", mode, result.Problems)
		}
	}
}

func TestInit_AsksAgainForMistypedTablePatterns(t *testing.T) {
	var i Init
	converse(t, &i, []exchange{
		{"2 tables: public.authors, public.books", "books", "no dot"},
		{"Tables to capture", ",", "at least one"},
		{"Tables to capture", "public.authors, public.boks", "did you mean public.books?"},
		{"Tables to capture", "pubic.*", "did you mean public.*?"},
		{"Tables to capture", "public.books, public.reviews", ""},
	}, func(ctx context.Context) error {
		return i.askForTablePatterns(ctx, []string{"public.authors", "public.books"}, []string{"public.*"})
	})

	if want := []string{"public.books", "public.reviews"}; !slices.Equal(i.Tables, want) {
		t.Errorf("got %q, want %q", i.Tables, want)
	}
}

func TestInit_AsksAgainIfNoBrokerListens(t *testing.T) {
	kafka, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer kafka.Close()
	unusedAddress := devtest.FreeAddress(t)
	want := unusedAddress + "," + kafka.Addr().String()

	var i Init
	converse(t, &i, []exchange{
		{"Kafka", "embdded", "did you mean embedded?"},
		{"Kafka", unusedAddress, "no broker accepts connections"},
		{"Kafka", want, ""},
	}, func(ctx context.Context) error {
		return i.chooseKafkaBrokers(ctx, &draftStore{Target: "redis"}, unusedAddress)
	})

	if i.Brokers != want {
		t.Errorf("got %q, want %q", i.Brokers, want)
	}
}

func TestInit_FailsWithoutQuestionIfFlagsNameUnreachableDatabase(t *testing.T) {
	ask := &scriptedAsker{answers: []string{"an answer"}}
	url := "postgres://cdc:hunter2@" + devtest.FreeAddress(t) + "/shop"
	i := Init{File: filepath.Join(t.TempDir(), LocalFile), URL: url, Ask: ask}

	_, err := i.Run(t.Context())
	if err == nil || errors.As(err, new(*AnswersError)) || len(ask.asked) > 0 {
		t.Errorf("got %v after the questions %q, want an error and no question", err, ask.asked)
	}
}

// grantingAsker runs the GRANT statements in each rejection, as a user would in a second terminal.
type grantingAsker struct {
	Prompter

	exec func(sql string)
}

func (a grantingAsker) Reject(problem error) {
	a.Prompter.Reject(problem)
	for _, sql := range regexp.MustCompile(`GRANT .*;`).FindAllString(problem.Error(), -1) {
		a.exec(sql)
	}
}

func TestInit_AcceptsTableAfterGrant(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Setenv("MYSQL_PASSWORD", "hunter2")
	server := devtest.MariaDB(t)
	name := devtest.DatabaseOnMySQL(t, server)
	exec := func(sql string) {
		if err := server.Exec(t.Context(), name, sql); err != nil {
			t.Fatal(err)
		}
	}
	user := fmt.Sprint("interview", os.Getpid(), "_", rand.Uint32())
	exec("CREATE TABLE books (id int PRIMARY KEY); CREATE TABLE looks (id int PRIMARY KEY); " +
		"CREATE USER " + user + " IDENTIFIED BY 'hunter2'; GRANT SELECT ON looks TO " + user)

	i := &Init{
		File: filepath.Join(t.TempDir(), LocalFile), DataDir: t.TempDir(), Listen: devtest.FreeAddress(t),
		Brokers: embeddedKafka, Store: "redis=redis://" + devtest.FreeAddress(t),
		URL: "mariadb://" + user + "@" + server.Addr() + "/" + name,
	}
	converse(t, i, []exchange{
		{"Table with one row", "books", "GRANT SELECT"},
		{"Table with one row", "books", ""},
		{"File with the SELECT", "", ""},
	}, func(ctx context.Context) error {
		i.Ask = grantingAsker{i.Ask, exec}
		_, err := i.Run(ctx)
		return err
	})
}

func TestInit_AsksForTableOfTenants(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Setenv("PGPASSWORD", "hunter2")
	url := devtest.Database(t)
	err := devtest.Postgres(t).Exec(t.Context(), filepath.Base(url), `
		CREATE SCHEMA t_a CREATE TABLE books (id int PRIMARY KEY);
		CREATE SCHEMA t_b CREATE TABLE books (id int PRIMARY KEY)`)
	if err != nil {
		t.Fatal(err)
	}

	i := &Init{
		File: filepath.Join(t.TempDir(), LocalFile), DataDir: t.TempDir(), Listen: devtest.FreeAddress(t),
		Brokers: embeddedKafka, Store: "redis=redis://" + devtest.FreeAddress(t), URL: url, Tenants: "t_*",
	}
	converse(t, i, []exchange{
		{"Table with one row", "t_a.books", "must have no schema"},
		{"Table with one row", "books", ""},
		{"File with the SELECT", "", ""},
	}, func(ctx context.Context) error {
		_, err := i.Run(ctx)
		return err
	})
}

// askForDatabase runs the interview's first part.
func askForDatabase(i *Init) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := i.askForDatabase(ctx)
		return err
	}
}

func TestInit_AsksForPasswordIfEnvironmentHasNoneThatWorks(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.MariaDB(t)
	name := devtest.DatabaseOnMySQL(t, server)
	user := fmt.Sprint("password", os.Getpid(), "_", rand.Uint32())
	err := server.Exec(t.Context(), name,
		"CREATE USER "+user+" IDENTIFIED BY 'hunter2'; GRANT SELECT ON "+name+".* TO "+user)
	if err != nil {
		t.Fatal(err)
	}

	url := "mariadb://" + user + "@" + server.Addr() + "/" + name
	t.Setenv("BARE_URL", url)
	t.Setenv("FULL_URL", strings.Replace(url, "@", ":hunter2@", 1))
	t.Setenv("OTHER_PASSWORD", "wrong")
	retry := func(url, question string) []exchange {
		return []exchange{{"Database URL", url, "Access denied"}, {"Database URL", "", ""}, {question, "hunter2", ""}}
	}

	for name, tt := range map[string]struct {
		password, flag string
		dialogue       []exchange
	}{
		"wrong variable":       {"wrong", "", retry(url, "Enter for the one in MYSQL_PASSWORD")},
		"wrong --password-env": {"", "OTHER_PASSWORD", retry(url, "Enter for the one in OTHER_PASSWORD")},
		"reference without it": {"", "", retry("${BARE_URL}", "Database password, if any")},
		"reference with it":    {"wrong", "", []exchange{{"Database URL", "${FULL_URL}", ""}}},
		"empty variable": {
			"", "",
			[]exchange{{"Database URL", url, ""}, {"Database password, if any", "hunter2", ""}},
		},
		"right variable after a typo": {"hunter2", "", []exchange{
			{"Database URL", strings.Replace(url, "@", "x@", 1), "Access denied"},
			{"Database URL", url, ""},
			{"Enter for the one in MYSQL_PASSWORD", "", ""},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("MYSQL_PASSWORD", tt.password)
			i := &Init{PasswordVariable: tt.flag}
			converse(t, i, tt.dialogue, askForDatabase(i))
		})
	}
}

func TestInit_FailsWithoutQuestionIfFlagNamesNoPassword(t *testing.T) {
	unsetenv(t, "NO_PASSWORD")
	for want, i := range map[string]Init{
		"is not set":     {PasswordVariable: "NO_PASSWORD"},
		"cannot be read": {PasswordFile: filepath.Join(t.TempDir(), "missing")},
	} {
		ask := &scriptedAsker{answers: []string{"postgres://cdc@" + devtest.FreeAddress(t) + "/shop"}}
		i.File = filepath.Join(t.TempDir(), LocalFile)
		i.Ask = ask

		_, err := i.Run(t.Context())
		if !errors.As(err, new(UsageError)) || !strings.Contains(err.Error(), want) || len(ask.asked) > 0 {
			t.Errorf("got %v after the questions %q, want %q and no question", err, ask.asked, want)
		}
	}
}

func TestInit_StopsIfAnswersCannotHelp(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Setenv("PGPASSWORD", "hunter2")
	url := devtest.Database(t)
	unusedAddress := devtest.FreeAddress(t)
	const schema = "CREATE TABLE books (id int PRIMARY KEY)"
	if err := devtest.Postgres(t).Exec(t.Context(), filepath.Base(url), schema); err != nil {
		t.Fatal(err)
	}
	unreachable := "postgres://cdc:hunter2@" + unusedAddress + "/shop"

	for name, tt := range map[string]struct {
		flags      Init
		answer     string
		questions  int
		err, rerun string
	}{
		"database is down": {Init{}, unreachable, 3, "refused", "--database postgres://cdc@" + unusedAddress},
		"no such table":    {Init{URL: url}, "films", 3, "public.films does not exist", "--table films"},
		"no such file":     {Init{URL: url}, "books", 4, "cannot be used", "--table books --query books"},
		"no tenant":        {Init{Tenants: "t_*"}, url, 1, "no schema that matches --tenants t_*", "--database " + url},
	} {
		t.Run(name, func(t *testing.T) {
			ask := &scriptedAsker{answers: slices.Repeat([]string{tt.answer}, 10)}
			i := tt.flags
			i.File = filepath.Join(t.TempDir(), LocalFile)
			i.Store = "redis=redis://" + unusedAddress
			i.Ask = ask

			_, err := i.Run(t.Context())
			kept, ok := errors.AsType[*AnswersError](err)
			if !ok || !strings.Contains(err.Error(), tt.err) || len(ask.asked) != tt.questions {
				t.Fatalf("got %v after %d questions, want %q after %d", err, len(ask.asked), tt.err, tt.questions)
			}
			if !strings.Contains(kept.Command, tt.rerun) {
				t.Errorf("got the command %s, want %q in it", kept.Command, tt.rerun)
			}
		})
	}
}

func TestInit_AcceptsDefaultPatternsOfSchemaWithSpace(t *testing.T) {
	var i Init
	all := []string{"my shop.*", "public.*"}
	converse(t, &i, []exchange{{"Tables to capture", "", ""}}, func(ctx context.Context) error {
		return i.askForTablePatterns(ctx, []string{"my shop.books", "public.authors"}, all)
	})

	if !slices.Equal(i.Tables, all) {
		t.Errorf("got %q, want %q", i.Tables, all)
	}
}
