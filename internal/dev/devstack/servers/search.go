package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// serveSearch runs a database and OpenSearch until ctx ends, and writes their addresses to a file
// in dir. It writes no config file, because the first tutorial has kafkasync init do that.
func serveSearch(ctx context.Context, kind kind, dir string, out io.Writer) (err error) {
	env := filepath.Join(dir, "servers.env")
	if err := checkOverwritable(env); err != nil {
		return err
	}
	if err := devstack.Install(ctx, out, kind.component, devstack.ComponentOpenSearch); err != nil {
		return err
	}

	say := printer{out: out}
	say.printLine("starting %s and OpenSearch ...", kind.name)
	db, err := kind.start(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.close()) }()

	search, err := devstack.StartOpenSearch(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, search.Close()) }()

	listen, err := findFreeHTTPAddress(ctx)
	if err != nil {
		return err
	}
	exports := fmt.Sprintf("export DATABASE_URL='%s' SEARCH_URL='%s' LISTEN='%s'\n", db.url, search.URL(), listen)
	if err := writeExports(env, exports); err != nil {
		return err
	}

	say.printLine("")
	say.printLine("  %-14s %s", db.name, db.url)
	say.printLine("  OpenSearch     %s", search.URL())
	say.printLine("  addresses      %s", env)
	say.printLine("")
	say.printLine("Ctrl-C stops the servers.")
	if say.err == nil {
		<-ctx.Done()
	}

	say.printLine("\nstopping %s and OpenSearch; their data goes with them", kind.name)
	return say.err
}

func installAndStartOpenSearch(ctx context.Context, out io.Writer) (*devstack.OpenSearch, error) {
	if err := devstack.Install(ctx, out, devstack.ComponentOpenSearch); err != nil {
		return nil, err
	}
	return devstack.StartOpenSearch(ctx)
}
