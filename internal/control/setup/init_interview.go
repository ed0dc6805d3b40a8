package setup

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// onlyTopics is the answer that selects Kafka topics only, without a store.
	onlyTopics = "topics"
	// none is the default answer to a question for something optional, such as the store's query.
	none = "none"
)

// inspectedDatabase is a database that init has reached, and against which it checks answers.
type inspectedDatabase struct {
	cfg      *config.Config
	pipeline config.Pipeline
	tables   []string
	rejected bool // the last table or query did not work
}

// listTables updates db.tables. It includes the tables that are not captured yet.
func (db *inspectedDatabase) listTables(ctx context.Context) error {
	p := db.pipeline
	p.Rules = []route.Rule{{Match: "*.*"}}

	found, err := readCatalog(ctx, db.cfg, p)
	if err == nil {
		db.tables = found.tables
	}
	return err
}

// interview asks for the database and the store, as far as no flag names them, and fills in those
// flags. The database comes first, so that its tables can be offered and each answer can be tried.
func (i *Init) interview(ctx context.Context) error {
	if i.Ask == nil {
		return nil
	}

	if _, err := os.Lstat(i.File); err == nil {
		return i.interviewForExistingFile(ctx)
	}
	if err := checkCanCreateFile(i.File); err != nil {
		return err
	}

	db, err := i.askForDatabase(ctx)
	if err != nil || !i.hasStoreQuestions() {
		return err
	}
	return i.askForStore(ctx, db)
}

// interviewForExistingFile asks for a further store, in the database of the config file.
func (i *Init) interviewForExistingFile(ctx context.Context) error {
	if !i.hasStoreQuestions() {
		return nil
	}

	cfg, err := i.loadExistingConfig()
	if err != nil {
		return err
	}
	p, err := i.findPipeline(cfg)
	if err != nil {
		return err
	}

	p.Rules = nil
	db := &inspectedDatabase{cfg: cfg, pipeline: p}
	if err := db.listTables(ctx); err != nil {
		return err
	}
	return i.askForStore(ctx, db)
}

// hasStoreQuestions reports whether the flags neither describe a whole store, nor ask for topics
// alone.
func (i *Init) hasStoreQuestions() bool {
	if i.Store+i.Table+i.QueryFile+i.Index == "" {
		return len(i.Tables) == 0
	}
	return i.Store == "" || i.Table == ""
}

// askForDatabase asks for the URL and the password until the database lists its tables.
func (i *Init) askForDatabase(ctx context.Context) (*inspectedDatabase, error) {
	const question = "Database URL, such as postgres://cdc@127.0.0.1:5432/shop or mysql://cdc@127.0.0.1:3306"

	if err := i.checkPasswordFlags(); err != nil {
		return nil, err
	}

	for retry := false; ; retry = true {
		askURL := retry || i.URL == ""
		if askURL {
			// After a failure, Enter keeps the URL: the password or the server may be at fault.
			answer, err := i.Ask.Text(ctx, question, printableDatabaseURL(i.URL))
			if err != nil {
				return nil, err
			}
			i.URL = answer
		}

		i.typedPassword = ""
		passwordQuestion := i.passwordQuestion(retry)
		if passwordQuestion != "" {
			answer, err := i.Ask.Secret(ctx, passwordQuestion)
			if err != nil {
				return nil, err
			}
			i.typedPassword = answer
		}

		db, problem := i.inspectDatabase(ctx)
		if problem == nil || !askURL && passwordQuestion == "" { // without a question, there is no typo to correct
			return db, problem
		}
		if err := i.rejectAnswer(ctx, problem); err != nil {
			return nil, err
		}
	}
}

// checkPasswordFlags returns an error if the variable or file that a flag names holds no password.
// No answer could correct that.
func (i *Init) checkPasswordFlags() error {
	d, err := i.draftForInspection("postgres://user@host/database") // is only parsed
	if err == nil {
		_, err = d.parse(i.File)
	}
	return err
}

// passwordQuestion returns the question for the password of i.URL. It returns "" if the URL is
// invalid, or the password is known. A password from the environment counts as known until an
// attempt has failed, because it may be meant for another server.
func (i *Init) passwordQuestion(retry bool) string {
	var d configDraft
	if d.setDatabase(i.URL) != nil || d.passwordInURL || i.PasswordFile != "" {
		return ""
	}

	variable := i.passwordEnvVarName(&d)
	isSet := os.Getenv(variable) != ""
	switch {
	case !retry && (isSet || strings.HasPrefix(d.URL, "${")):
		return ""
	case isSet:
		return "Database password, or Enter for the one in " + variable
	}
	return "Database password, if any"
}

// draftForInspection returns a config that has only the database at url and its password. The other
// flags are left out, so that their errors are not blamed on the URL.
func (i *Init) draftForInspection(url string) (*configDraft, error) {
	d := &configDraft{DataDir: ".", Listen: DefaultListen, Pipeline: "init", Rules: []draftRule{{Match: "*.*"}}}
	d.setAdminToken()
	if err := d.setDatabase(url); err != nil {
		return nil, err
	}
	return d, i.chooseDatabasePasswordSource(d)
}

// inspectDatabase connects to the database at i.URL, and lists its tables.
func (i *Init) inspectDatabase(ctx context.Context) (*inspectedDatabase, error) {
	d, err := i.draftForInspection(i.URL)
	if err != nil {
		return nil, err
	}

	found, err := d.listTables(ctx)
	if err != nil {
		return nil, err
	}
	cfg, err := d.parse(i.File)
	if err != nil {
		return nil, err
	}

	p := cfg.Pipelines[0]
	p.Rules = nil // a store needs none
	return &inspectedDatabase{cfg: cfg, pipeline: p, tables: found.tables}, nil
}

// askForStore asks whether the user wants a store, and for its target, table and query. A flag is
// checked before the next question, whose answer could not correct it.
func (i *Init) askForStore(ctx context.Context, db *inspectedDatabase) (err error) {
	if i.Store == "" {
		if i.Store, err = i.askForTarget(ctx); err != nil || i.Store == "" {
			return err
		}
	}

	var s draftStore
	kind, err := s.setTarget(i.Store)
	if err != nil {
		return err
	}
	if err := i.parseTenantFlags(&s, kind.Tenants); err != nil {
		return err
	}
	if s.Tenants != nil && !db.hasTenant(s.Tenants) {
		return usageErrorf("no schema that matches --tenants %s has a table that the database user can see", i.Tenants)
	}

	checkTable := func(table string) error { return i.tryStore(ctx, db, table, "") }
	if i.Table == "" {
		i.Table, err = i.askUntilValid(ctx, offerTables(db.likelyTables())+"Table with one row for each document", "", checkTable)
	} else {
		err = checkTable(i.Table)
	}
	if err != nil || i.QueryFile != "" || kind.IDsOnly {
		return err
	}

	const question = "File with the SELECT that builds the documents; by default, a document is the whole row"
	file, err := i.askUntilValid(ctx, question, none, func(file string) error {
		if file == none {
			return nil
		}
		return i.tryStore(ctx, db, i.Table, file)
	})
	if file != none {
		i.QueryFile = file
	}
	return err
}

// hasTenant reports whether any table is in the schema of a tenant.
func (db *inspectedDatabase) hasTenant(tenants *source.Tenants) bool {
	return slices.ContainsFunc(db.tables, func(table string) bool {
		schema, _ := source.SplitName(table)
		return tenants.Has(schema)
	})
}

// likelyTables returns the tables to offer. A MySQL server lists those of all its databases, so
// the database in the URL narrows them down.
func (db *inspectedDatabase) likelyTables() []string {
	named := db.pipeline.DefaultDatabase()
	return slicesx.WithoutFunc(db.tables, func(table string) bool {
		schema, _ := source.SplitName(table)
		return named != "" && schema != named
	})
}

// tryStore returns an error unless the database has the table, and accepts the query in queryFile,
// which may be "".
func (i *Init) tryStore(ctx context.Context, db *inspectedDatabase, table, queryFile string) (err error) {
	s := &draftStore{Table: route.UnquoteTableName(table)}
	if err := i.parseTenantFlags(s, true); err != nil {
		return err
	}
	if queryFile != "" {
		if s.draftQuery, err = readQuery(queryFile, ""); err != nil {
			return err
		}
	}

	// The user may have followed the advice on the last answer, and granted a privilege.
	if db.rejected {
		if err := db.listTables(ctx); err != nil {
			return err
		}
	}
	defer func() { db.rejected = err != nil }()

	if err := s.qualifyTableAndDeriveName(defaultSchema(&db.pipeline), db.tables); err != nil {
		return err
	}

	_, err = s.findJoinedTables(ctx, db.cfg, db.pipeline, db.tables)
	return err
}

// askForTarget asks for the store's target, and returns it as a --store value. It returns "" if the
// user wants only Kafka topics.
func (i *Init) askForTarget(ctx context.Context) (string, error) {
	var menu strings.Builder
	menu.WriteString("What should be kept in sync with the database?\n")
	for _, kind := range targets.All() {
		fmt.Fprintf(&menu, "  %-14s %s\n", kind.Name, kind.Purpose)
	}
	fmt.Fprintf(&menu, "  %-14s only Kafka topics, for your own consumers\n", onlyTopics)

	choice, err := i.askUntilValid(ctx, menu.String()+"Your choice", targets.Names()[0], checkTargetChoice)
	kind, isTarget := targets.Find(strings.ToLower(choice))
	if err != nil || !isTarget {
		return "", err
	}

	url, err := i.askUntilValid(ctx, "URL of the target", kind.LocalURL, func(url string) error {
		return checkTargetURL(kind.Name, url)
	})
	if err != nil {
		return "", err
	}
	return kind.Name + "=" + url, nil
}

func checkTargetChoice(answer string) error {
	choice := strings.ToLower(answer)
	if _, isTarget := targets.Find(choice); isTarget || choice == onlyTopics {
		return nil
	}

	choices := append(targets.Names(), onlyTopics)
	return fmt.Errorf("%q is not a choice: %s", answer, typo.DidYouMean(choice, choices, "type one of "+strings.Join(choices, ", ")))
}

// checkTargetURL returns an error if the config file could not hold the URL. The target need not be
// running yet.
func checkTargetURL(target, url string) error {
	var s draftStore
	kind, err := s.setTarget(target + "=" + url)
	if err != nil {
		return err
	}

	key := kind.Keys[0] // the key url
	if key.Translate != nil {
		if _, err := key.Translate(os.ExpandEnv(url)); err != nil {
			return fmt.Errorf("the URL %w", err)
		}
	}
	if what, fix := key.Check("the URL", s.targetURL(), ""); what != "" {
		return &kafkasync.Fault{Class: kafkasync.Stop, What: what, Fix: fix}
	}
	return nil
}
