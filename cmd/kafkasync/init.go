package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

func newInit() *cobra.Command {
	var i initializer
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Write the file kafkasync.yaml, after a look at the database and Kafka",
		Long: `Asks the database for its tables and Kafka whether it answers, and writes a file with
comments that 'kafkasync check' accepts. What the servers lack is printed with the
statement that fixes it. It changes nothing on them, and overwrites no file.

With --store, the file also keeps a search index, Redis or a receiver equal to a query:
a document for each row of --table. The database says which tables the query reads,
and init writes the rules that follow them all. Beside an existing file, it prints
what to add.

On a terminal it asks for what no flag says. The password is never written: the file
names the variable or the file that holds it. Values may be references themselves, as
in --database '${DATABASE_URL}'.

Commands that change something, such as recover, need a token. The file names
KAFKASYNC_TOKEN if that is set. Otherwise init writes a random token, and only the
owner may read the file.`,
		Example: `  kafkasync init
  kafkasync init --database postgres://cdc@127.0.0.1:5432/shop --brokers 127.0.0.1:9092
  kafkasync init --store opensearch=http://127.0.0.1:9200 --table products --query products.sql
  PGPASSWORD=... kafkasync init --database postgres://cdc@db/shop --tables 'public.*' -c /etc/kafkasync/kafkasync.yaml`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			i.ask = newQuestions(cmd.InOrStdin(), cmd.ErrOrStderr())
			return i.run(cmd.Context(), cmd.OutOrStdout())
		},
	}
	flags := cmd.Flags()
	addConfigFlag(cmd, &i.file)
	flags.StringVar(&i.url, "database", "", "read the database at `URL`: postgres://USER@HOST/DATABASE, mysql://USER@HOST or mariadb://USER@HOST")
	flags.StringVar(&i.passwordVariable, "password-env", "", "its password is in the environment variable `NAME` (default PGPASSWORD or MYSQL_PASSWORD)")
	flags.StringVar(&i.passwordFile, "password-file", "", "its password is in `FILE`")
	flags.StringVar(&i.brokers, "brokers", "", "publish to Kafka at `HOST:PORT,...` (default 127.0.0.1:9092)")
	flags.StringArrayVar(&i.properties, "kafka-config", nil, "set a property of librdkafka, for TLS and SASL: `KEY=VALUE`; may be repeated")
	flags.StringSliceVar(&i.tables, "tables", nil, "capture the tables `SCHEMA.TABLE,...`, with * for any text (default all; with --store, those that it needs)")
	flags.StringVar(&i.store, "store", "", "keep documents in `TARGET=URL`; TARGET is one of "+strings.Join(targets.Names(), ", "))
	flags.StringVar(&i.table, "table", "", "the store has a document for each row of `TABLE`")
	flags.StringVar(&i.queryFile, "query", "", "the SELECT in `FILE` makes the documents; it returns the key of the table, too (default the row itself)")
	flags.StringVar(&i.pipeline, "pipeline", "", "call the pipeline `NAME` (default that of the database)")
	flags.StringVar(&i.dataDir, "data-dir", "", "keep the node's state in `FOLDER` (default ./data, for a file below /etc /var/lib/kafkasync)")
	flags.StringVar(&i.listen, "listen", "127.0.0.1:7480", "serve the status page at `HOST:PORT`")
	return cmd
}

// initializer holds the flags of init.
type initializer struct {
	file, url, passwordVariable, passwordFile string
	brokers, pipeline, dataDir, listen        string
	store, table, queryFile                   string
	properties, tables                        []string
	ask                                       questions
}

func (i *initializer) run(ctx context.Context, out io.Writer) error {
	store, err := i.draftStore()
	if err != nil {
		return err
	}
	if _, err := os.Lstat(i.file); err == nil && store != nil {
		return i.printAddition(ctx, out, store)
	}
	if err := vacant(i.file); err != nil {
		return err
	}
	d, err := i.draft(ctx)
	if err != nil {
		return err
	}
	if err := i.chooseTables(ctx, d, store); err != nil {
		return err
	}
	cfg, err := d.parse(i.file)
	if err != nil {
		return err
	}
	findings, err := inspect(ctx, cfg)
	if err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("looking at the servers: interrupted: %w", context.Cause(ctx))
	}
	if at := slices.IndexFunc(findings, func(f finding) bool { return f.ID == "K01" && f.Severity == kafkasync.SeverityError }); at >= 0 {
		return notWritten(findings[at].Finding)
	}
	text, err := d.text()
	if err != nil {
		return err
	}
	if err := create(i.file, text, d.mode()); err != nil {
		return err
	}
	return d.report(out, i.file, findings)
}

// chooseTables asks the database for its tables, and makes the rules. store may be nil.
func (i *initializer) chooseTables(ctx context.Context, d *draft, store *draftStore) error {
	found, err := d.look(ctx)
	if err != nil {
		return err
	}
	if store != nil {
		if err := store.setTable(cmp.Or(map[string]string{"postgres": "public"}[d.Kind], d.database), found.tables); err != nil {
			return err
		}
		if !slices.ContainsFunc(i.tables, func(pattern string) bool { return route.Covers(pattern, store.Table) }) {
			i.tables = append(i.tables, store.Table)
		}
	}
	patterns, err := i.patterns(ctx, d, found)
	if err != nil {
		return err
	}
	d.choose(found, patterns)
	if store == nil {
		return nil
	}
	return d.addStore(ctx, store, i.file)
}

// patterns returns those of the tables to capture.
func (i *initializer) patterns(ctx context.Context, d *draft, found catalog) ([]string, error) {
	patterns := i.tables
	switch all := d.everything(found.tables); {
	case len(patterns) > 0:
	case len(found.tables) > 0 && i.ask.possible():
		question := fmt.Sprintf("It has %s: %s\nWhich of them", count(len(found.tables), "table"), say(found.tables))
		var err error
		if patterns, err = i.ask.list(ctx, question, all); err != nil {
			return nil, err
		}
	default:
		return all, nil
	}
	for _, pattern := range patterns {
		if err := route.ValidMatch(pattern); err != nil {
			return nil, usageErrorf("the tables cannot be %q: %w; write SCHEMA.TABLE, such as public.*", pattern, err)
		}
	}
	return patterns, nil
}

// vacant returns an error if the file exists, or cannot be created because its folder is missing.
func vacant(file string) error {
	if _, err := os.Lstat(file); err == nil {
		return fmt.Errorf("%s is there, and init overwrites no file: move it away, or name another with -c FILE", file)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("looking for %s: %w", file, err)
	}
	if _, err := os.Stat(filepath.Dir(file)); err != nil {
		return fmt.Errorf("looking at the folder of %s: %w", file, err)
	}
	return nil
}

func create(file, text string, mode fs.FileMode) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return fmt.Errorf("writing the configuration: %w", err)
	}
	_, err = f.WriteString(text)
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("writing the configuration: %w", err)
	}
	return nil
}

// notWritten is the error for a server that cannot be looked at.
func notWritten(f kafkasync.Finding) error {
	fault := &kafkasync.Fault{Class: kafkasync.Stop, What: f.What, Fix: f.Fix}
	if f.Why != "" {
		fault.Err = errors.New(f.Why)
	}
	return fmt.Errorf("no file is written: %w", fault)
}

// report prints what has been written, what is left to fix, and the next commands.
func (d *draft) report(out io.Writer, file string, findings []finding) error {
	var text strings.Builder
	publishes := "publishes " + count(d.captured, "table")
	if d.captured == 0 {
		publishes = "will publish the tables that its user can see, and there is none yet"
	}
	fmt.Fprintf(&text, "wrote %s: the pipeline %s %s\n", file, d.Pipeline, publishes)
	if d.store != nil {
		fmt.Fprintf(&text, "the store %s follows %s\n", d.store.Name, say(append([]string{d.store.Table}, d.touching...)))
	}
	if len(d.left) > 0 {
		fmt.Fprintf(&text, "left out, for reasons that are in the file: %s\n", say(d.left))
	}
	var problems []finding
	for _, severity := range []kafkasync.Severity{kafkasync.SeverityError, kafkasync.SeverityWarning} {
		for _, f := range findings {
			if f.Severity == severity {
				problems = append(problems, f)
			}
		}
	}
	if len(problems) > 0 {
		text.WriteString("\nWhat check finds on the servers:\n\n")
		appendFindings(&text, problems)
	}
	text.WriteString("\nNext:\n")
	if d.typed != "" {
		fmt.Fprintf(&text, "  read -rs %s && export %[1]s   # the password, which is not in the file\n", d.variable)
	}
	if d.store == nil {
		text.WriteString(nextCommands(file))
	} else {
		text.WriteString(d.store.next(file, problems))
	}
	_, err := io.WriteString(out, text.String())
	return err
}

// nextCommands returns what to type once the file is written.
func nextCommands(file string) string {
	switch file {
	case localFile:
		return "  kafkasync check\n  kafkasync run\n"
	case installedFile: // that of the unit for systemd
		return "  kafkasync check -c " + file + "\n  systemctl enable --now kafkasync   # it reads passwords from /etc/kafkasync/environment\n"
	}
	return fmt.Sprintf("  kafkasync check -c %s\n  kafkasync run -c %[1]s\n", file)
}

// draft makes the draft of everything that can be said before the servers are asked.
func (i *initializer) draft(ctx context.Context) (*draft, error) {
	var err error
	if i.url == "" {
		if !i.ask.possible() {
			return nil, usageErrorf("which database? Nobody can be asked here: say it with --database URL")
		}
		if i.url, err = i.ask.text(ctx, "Database, such as postgres://cdc@127.0.0.1:5432/shop or mysql://cdc@127.0.0.1:3306", ""); err != nil {
			return nil, err
		}
	}
	d := &draft{DataDir: i.dataDir, Listen: i.listen, Pipeline: i.pipeline}
	if err := d.setDatabase(i.url); err != nil {
		return nil, err
	}
	if err := i.setPassword(ctx, d); err != nil {
		return nil, err
	}
	const local = "127.0.0.1:9092"
	if i.brokers == "" && i.ask.possible() {
		if i.brokers, err = i.ask.text(ctx, "Kafka", local); err != nil {
			return nil, err
		}
	}
	d.Brokers = strings.Split(cmp.Or(i.brokers, local), ",")
	if d.Properties, err = properties(i.properties); err != nil {
		return nil, err
	}
	if d.DataDir == "" {
		d.DataDir = "./data"
		if path, err := filepath.Abs(i.file); err == nil && strings.HasPrefix(path, "/etc/") {
			d.DataDir = "/var/lib/kafkasync" // that of the unit for systemd
		}
	}
	d.setToken()
	return d, nil
}

// setPassword finds out where the file is to say that the password is.
func (i *initializer) setPassword(ctx context.Context, d *draft) error {
	d.variable = cmp.Or(i.passwordVariable, map[string]string{"postgres": "PGPASSWORD"}[d.Kind], "MYSQL_PASSWORD")
	_, set := os.LookupEnv(d.variable)
	switch {
	case i.passwordFile != "":
		path, err := filepath.Abs(i.passwordFile)
		if err != nil {
			return fmt.Errorf("finding the file with the password: %w", err)
		}
		d.Password, d.typed = "${file:"+path+"}", ""
		return nil
	case d.Password != "" && i.passwordVariable == "": // the URL has a reference
		return nil
	case !set && i.passwordVariable != "":
		return usageErrorf("the environment variable %s of --password-env is not set", i.passwordVariable)
	case !set && d.typed == "" && !strings.HasPrefix(d.URL, "${") && i.ask.possible():
		var err error
		if d.typed, err = i.ask.secret(ctx, "Its password, if it needs one"); err != nil {
			return err
		}
	}
	if set || d.typed != "" {
		d.Password = "${" + d.variable + "}"
	}
	return nil
}
