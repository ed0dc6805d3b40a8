// Program servers runs a real Postgres, MySQL or MariaDB, Kafka and Redis on this machine, to
// try kafkasync with, until Ctrl-C: `make servers`.
//
// It writes a kafkasync.yaml and a servers.env for them, and prints commands to try. It overwrites
// only files that it has written itself, and leaves no data behind.
//
// With -opensearch, it runs OpenSearch too. With -search, it runs only the database and
// OpenSearch: `make search-servers`.
//
// With -share, it instead runs the test command of `make test`, and starts the servers that the
// test processes share.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()

	err := run(ctx, os.Args[1:], os.Stdout)
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "servers:", err)
		os.Exit(1)
	}
}

// run starts the servers and stops them when ctx ends.
func run(ctx context.Context, args []string, out io.Writer) error {
	flags := flag.NewFlagSet("servers", flag.ContinueOnError)
	dir := flags.String("dir", ".", "write kafkasync.yaml into this `folder`")
	source := flags.String("source", "postgres", "start this kind of `database`: postgres, mysql or mariadb")
	search := flags.Bool("search", false, "start OpenSearch instead of Kafka and Redis, and write only servers.env")
	openSearch := flags.Bool("opensearch", false, "start OpenSearch too")
	install := flags.Bool("install", false, "only install the servers of the tests, and the components after the flags")
	share := flags.String("share", "", "run the command after the flags; its test processes share these `servers`: kafka,opensearch,registry")
	if err := flags.Parse(args); err != nil {
		return err
	}

	if *install {
		return installTestServers(ctx, flags.Args(), out)
	}
	if *share != "" {
		return runWithSharedServers(ctx, *share, flags.Args(), out)
	}

	kind, err := databaseKindByName(*source)
	if err != nil {
		return err
	}
	if *search {
		return serveSearch(ctx, kind, *dir, out)
	}
	return serve(ctx, kind, *dir, *openSearch, out)
}

// serve runs the servers until ctx ends, and writes their addresses to files in dir.
func serve(ctx context.Context, kind kind, dir string, withOpenSearch bool, out io.Writer) (err error) {
	file := filepath.Join(dir, "kafkasync.yaml")
	env := filepath.Join(dir, "servers.env")
	if err := errors.Join(checkOverwritable(file), checkOverwritable(env)); err != nil {
		return err // fail before anything is started
	}

	say := printer{out: out}
	err = devstack.Install(ctx, out, kind.component, devstack.ComponentKafka, devstack.ComponentRedis, devstack.ComponentKcat)
	if err != nil {
		return err
	}

	say.printLine("starting %s, Kafka and Redis ...", kind.name)
	db, err := kind.start(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.close()) }()

	kafka, err := devstack.StartKafka(ctx, devstack.KafkaConfig{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, kafka.Close()) }()

	redis, err := devstack.StartRedis(ctx, devstack.RedisConfig{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, redis.Close()) }()

	listen, err := findFreeHTTPAddress(ctx)
	if err != nil {
		return err
	}
	if err := writeConfig(file, listen, db, kafka); err != nil {
		return err
	}
	exports := fmt.Sprintf("export DATABASE_URL='%s' BROKERS='%s' REDIS_URL='%s' LISTEN='%s'\n",
		db.url, kafka.Brokers(), redis.URL(), listen)

	if withOpenSearch {
		search, startErr := installAndStartOpenSearch(ctx, out)
		if startErr != nil {
			return startErr
		}
		defer func() { err = errors.Join(err, search.Close()) }()
		exports += fmt.Sprintf("export SEARCH_URL='%s'\n", search.URL())
	}

	if err := writeExports(env, exports+db.exports); err != nil {
		return err
	}

	say.printWelcome(file, listen, db, kafka, redis)
	if say.err == nil {
		<-ctx.Done()
	}

	say.printLine("\nstopping %s, Kafka and Redis; their data goes with them, %s stays", kind.name, file)
	return say.err
}

// printer prints lines until the first error, which it keeps.
type printer struct {
	out io.Writer
	err error
}

func (p *printer) printLine(format string, args ...any) {
	if p.err == nil {
		_, p.err = fmt.Fprintf(p.out, format+"\n", args...)
	}
}

// printWelcome prints the addresses of the servers and commands to try.
func (p *printer) printWelcome(file, listen string, db *database, kafka *devstack.Kafka, redis *devstack.Redis) {
	option := ""
	if file != "kafkasync.yaml" {
		option = " -c " + file
	}

	p.printLine("")
	p.printLine("  %-14s %s   database shop, table products", db.name, db.addr)
	p.printLine("  Kafka          %s", kafka.Brokers())
	p.printLine("  Redis          %s", redis.Addr())
	p.printLine("  configuration  %s; servers.env beside it exports the addresses", file)

	p.printLine("")
	p.printLine("Build, then run a node:")
	p.printLine("  make build")
	p.printLine("  bin/kafkasync check%s", option)
	p.printLine("  bin/kafkasync run%s", option)
	p.printLine("  http://%s/ is a page of how far it is", listen)

	p.printLine("")
	p.printLine("In a second terminal, change rows:")
	p.printLine("  %s %s 'UPDATE products SET featured = true WHERE on_stock'", db.shell, db.run)
	p.printLine("  %s", db.shell)

	p.printLine("")
	p.printLine("And look at the messages, in either way:")
	p.printLine("  bin/kafkasync consume products --from-beginning%s", option)
	p.printLine("  kcat -b %s -C -t products -f '%%k %%s %%h\\n'", kafka.Brokers())

	p.printLine("")
	p.printLine("Ctrl-C stops the servers.")
}
