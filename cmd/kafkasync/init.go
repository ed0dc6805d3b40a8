package main

import (
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/setup"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

func newInitCmd() *cobra.Command {
	var i setup.Init

	cmd := &cobra.Command{
		Use:   "init",
		Short: "Inspect the database and Kafka, and write the config file kafkasync.yaml",
		Long: `Lists the tables of the database, checks that Kafka is reachable, and writes a commented
config file that 'kafkasync check' accepts. If a server lacks a setting or a privilege,
init prints the statement that fixes it. init changes nothing on the servers, and keeps
your edits to existing files. A wildcard leaves out the tables in which frameworks keep
their migrations and jobs.

With --nodes, the config file describes a cluster, and init prints each machine's next
command. The nodes use port 7400 among themselves, and the port of --listen for the
status page.

With --store, the config file also defines a store: a search index, a Postgres table,
Redis or an HTTP receiver that is kept in sync with a query. The store has one document
per row of the table given with --table. With --brokers embedded, a store needs no Kafka
cluster. init prints the required SQL, and the optional SQL that makes the store faster.
If the config file exists, init prints the lines to add to it.

The config file refers to the file given with --query, so an edit of that file takes
effect with 'kafkasync reload'. init copies the query instead, and says so, if it comes
from a pipe, or if the config file is under /etc and the service may be unable to read
the query file.

If the database user cannot read the tables yet, run the SQL, then run init again, with
the same flags or with none. init then writes the index mapping, and adds one line to
the config file.

On a terminal, init asks for the database, offers its tables, and asks for any other
missing value. If an answer does not work, init says why, and asks again. It stops
if the same problem occurs three times in a row.

The database password is not saved. Instead, the config file refers to the environment
variable or file that holds the password. A flag value can also refer to an environment
variable, as in --database '${DATABASE_URL}'.

Admin commands, such as recover, need a token. If KAFKASYNC_TOKEN is set, the config
file refers to that variable. Otherwise init writes a random token. A config file with
that token, or with anything else that may be secret, is readable only by its owner.`,
		Example: `  kafkasync init
  kafkasync init --database postgres://cdc@127.0.0.1:5432/shop --brokers 127.0.0.1:9092
  kafkasync init --nodes 10.0.0.1,10.0.0.2,10.0.0.3 --topic-prefix shop
  kafkasync init --store opensearch=http://127.0.0.1:9200 --table products --query products.sql
  PGPASSWORD=... kafkasync init --database postgres://cdc@db/shop --tables 'public.*' -c /etc/kafkasync/kafkasync.yaml`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if q := newPrompter(cmd.InOrStdin(), cmd.ErrOrStderr()); q.terminal != nil {
				i.Ask = &q
			}

			if err := setup.LoadServiceEnvironment(i.File); err != nil {
				return err
			}
			if config.InContainer() && !cmd.Flags().Changed("listen") {
				i.Listen = ":7480" // a published port cannot reach loopback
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

	addInitFlags(cmd, &i)
	return cmd
}

func addInitFlags(cmd *cobra.Command, i *setup.Init) {
	flags := cmd.Flags()
	addConfigFlag(cmd, &i.File)

	flags.StringVar(&i.URL, "database", "",
		"connect to the database at `URL`: postgres://USER@HOST/DATABASE, mysql://USER@HOST or mariadb://USER@HOST")
	flags.StringVar(&i.PasswordVariable, "password-env", "",
		"read the database password from the environment variable `NAME` (default PGPASSWORD or MYSQL_PASSWORD)")
	flags.StringVar(&i.PasswordFile, "password-file", "", "read the database password from `FILE`")

	flags.StringVar(&i.Brokers, "brokers", "", "publish to Kafka at `HOST:PORT,...`, or to the built-in broker with 'embedded' "+
		"(default 127.0.0.1:9092; if nothing listens there and --store is given, embedded)")
	flags.StringArrayVar(&i.Properties, "kafka-config", nil,
		"set a librdkafka property as `KEY=VALUE`, for example for TLS or SASL; may be repeated")
	flags.StringSliceVar(&i.Tables, "tables", nil,
		"capture the tables `SCHEMA.TABLE,...`, with * as a wildcard (default all; with --store, the tables that the query reads)")
	flags.StringVar(&i.TopicPrefix, "topic-prefix", "",
		"begin each topic's name with `PREFIX`, and with a dot unless PREFIX ends in ., _ or - (default: only the table name)")
	flags.StringVar(&i.Cascades, "cascades", "",
		"treat the rows that foreign keys change on MySQL and MariaDB by `MODE`: auto, follow or off (default auto)")

	flags.StringVar(&i.Store, "store", "",
		"add a store, given as `TARGET=URL`, where TARGET is one of "+strings.Join(targets.Names(), ", "))
	flags.StringVar(&i.Table, "table", "", "with --store: create one document per row of `TABLE`")
	flags.StringVar(&i.Tenants, "tenants", "",
		"with --store: serve every schema that matches `PATTERN`, such as 'tenant_*', from one store")
	flags.StringSliceVar(&i.Except, "except", nil, "with --tenants: the schemas `PATTERN,...` that are no tenants")
	flags.StringVar(&i.Index, "index", "", "the `NAME` of the search index (default: the table name)")
	flags.StringVar(&i.QueryFile, "query", "",
		"build documents with the SELECT in `FILE`, which must return the key columns of --table (default: select all columns)")

	flags.StringVar(&i.Embed, "embed", "", "with --store: add a vector to each document, given as `COLUMN=URL`: the query's text column, "+
		"and an OpenAI-compatible provider, whose key is in EMBED_API_KEY")
	flags.StringVar(&i.EmbedModel, "embed-model", "", "with --embed: the `NAME` of the embedding model")
	flags.BoolVar(&i.EmbedChunks, "embed-chunks", false, "with --embed: split long texts into passages, each with its own vector")

	flags.StringVar(&i.Pipeline, "pipeline", "", "the `NAME` of the pipeline (default: the database name)")
	flags.StringSliceVar(&i.Nodes, "nodes", nil, "write a cluster of 3, 5 or 7 nodes on the machines `HOST,...` (default: a single node)")
	flags.StringVar(&i.DataDir, "data-dir", "",
		"keep the node's state in `DIRECTORY` (default ./data; /var/lib/kafkasync for a config file under /etc)")
	flags.StringVar(&i.Listen, "listen", setup.DefaultListen, "serve the status page at `HOST:PORT`")
}

// writeInitResult prints what init has done, the problems that it has found, and the next steps.
func writeInitResult(w io.Writer, r *setup.Result) error {
	var text strings.Builder
	text.WriteString(r.Summary)
	if len(r.Problems) > 0 {
		text.WriteString("\n" + r.Heading + "\n\n")
		appendFindings(&text, setup.MergeByCause(r.Problems, true))
	}
	_, err := io.WriteString(w, text.String()+"\n"+r.Next)
	return err
}
