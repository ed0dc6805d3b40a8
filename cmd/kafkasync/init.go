package main

import (
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/setup"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

func newInit() *cobra.Command {
	var i setup.Init
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Write the file kafkasync.yaml, after a look at the database and Kafka",
		Long: `Asks the database for its tables and Kafka whether it answers, and writes a file with
comments that 'kafkasync check' accepts. What the servers lack is printed with the
statement that fixes it. It changes nothing on them, and overwrites no file.

With --store, the file also keeps a search index, Redis or a receiver equal to a query:
a document for each row of --table. That needs no Kafka: see --brokers. init prints the
SQL that is required, and the SQL that only makes the store faster. Beside an existing
file, it prints what to add.

On a terminal it asks first what should follow the database, and then for what no flag
says. The password is never written: the file names the variable or the file that holds
it. Values may be references themselves, as in --database '${DATABASE_URL}'.

Commands that change something, such as recover, need a token. The file names
KAFKASYNC_TOKEN if that is set. Otherwise init writes a random token, and only the
owner may read the file.`,
		Example: `  kafkasync init
  kafkasync init --database postgres://cdc@127.0.0.1:5432/shop --brokers 127.0.0.1:9092
  kafkasync init --store opensearch=http://127.0.0.1:9200 --table products --query products.sql
  PGPASSWORD=... kafkasync init --database postgres://cdc@db/shop --tables 'public.*' -c /etc/kafkasync/kafkasync.yaml`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if q := newQuestions(cmd.InOrStdin(), cmd.ErrOrStderr()); q.terminal != nil {
				i.Ask = &q
			}
			result, err := i.Run(cmd.Context())
			if kept := new(setup.AnswersError); errors.As(err, &kept) {
				cmd.PrintErrf("\nTo try again with your answers:\n  %s\n\n", kept.Command)
			}
			if err != nil {
				return err
			}
			return writeInitResult(cmd.OutOrStdout(), result)
		},
	}
	flags := cmd.Flags()
	addConfigFlag(cmd, &i.File)
	flags.StringVar(&i.URL, "database", "", "read the database at `URL`: postgres://USER@HOST/DATABASE, mysql://USER@HOST or mariadb://USER@HOST")
	flags.StringVar(&i.PasswordVariable, "password-env", "", "its password is in the environment variable `NAME` (default PGPASSWORD or MYSQL_PASSWORD)")
	flags.StringVar(&i.PasswordFile, "password-file", "", "its password is in `FILE`")
	flags.StringVar(&i.Brokers, "brokers", "", "publish to Kafka at `HOST:PORT,...`, or embedded (default 127.0.0.1:9092; with --store, embedded if nothing listens there)")
	flags.StringArrayVar(&i.Properties, "kafka-config", nil, "set a property of librdkafka, for TLS and SASL: `KEY=VALUE`; may be repeated")
	flags.StringSliceVar(&i.Tables, "tables", nil, "capture the tables `SCHEMA.TABLE,...`, with * for any text (default all; with --store, those that it needs)")
	flags.StringVar(&i.Store, "store", "", "keep documents in `TARGET=URL`; TARGET is one of "+strings.Join(targets.Names(), ", "))
	flags.StringVar(&i.Table, "table", "", "the store has a document for each row of `TABLE`")
	flags.StringVar(&i.Index, "index", "", "call the search index `NAME` (default that of the table)")
	flags.StringVar(&i.QueryFile, "query", "", "the SELECT in `FILE` makes the documents; it returns the key of the table, too (default the row itself)")
	flags.StringVar(&i.Pipeline, "pipeline", "", "call the pipeline `NAME` (default that of the database)")
	flags.StringVar(&i.DataDir, "data-dir", "", "keep the node's state in `FOLDER` (default ./data, for a file below /etc /var/lib/kafkasync)")
	flags.StringVar(&i.Listen, "listen", setup.DefaultListen, "serve the status page at `HOST:PORT`")
	return cmd
}

// writeInitResult prints what init has done, the problems that it has found, and the next steps.
func writeInitResult(w io.Writer, r *setup.Result) error {
	var text strings.Builder
	text.WriteString(r.Summary)
	if len(r.Problems) > 0 {
		text.WriteString("\n" + r.Heading + "\n\n")
		appendFindings(&text, r.Problems)
	}
	_, err := io.WriteString(w, text.String()+"\n"+r.Next)
	return err
}
