package stores

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"

	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/shop"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

//go:embed pgsync.txt
var pgsyncPackages []byte

// pgsyncSchema describes the same documents as shop.Query.
const pgsyncSchema = `[{"database": %[1]q, "index": %[1]q, "nodes": {"table": "products", "columns": ["id", "name", "price"], "children": [
  {"table": "categories", "label": "category", "columns": ["name"], "relationship": {"type": "one_to_one", "variant": "scalar"}},
  {"table": "variants", "label": "skus", "columns": ["sku"], "relationship": {"type": "one_to_many", "variant": "scalar"}}]}}]`

// startPGSync starts PGSync with its own Redis. It first runs PGSync's bootstrap, which creates the
// triggers and the replication slot and is not timed.
func startPGSync(ctx context.Context, s *shop.Shop) (_ *shop.Indexer, err error) {
	python, err := devstack.InstallPythonPackages(ctx, s.Progress, program.PGSync, pgsyncPackages)
	if err != nil {
		return nil, err
	}
	bin := filepath.Dir(python)

	redis, err := devstack.StartRedis(ctx, devstack.RedisConfig{})
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, redis.Close())
		}
	}()

	p, err := program.New(filepath.Join(bin, "bootstrap"), s.Dir, map[string]string{"schema.json": fmt.Sprintf(pgsyncSchema, s.Name)})
	if err != nil {
		return nil, err
	}
	p.Args = []string{"--config", "schema.json"}
	p.Env = pgsyncEnv(s, redis.Addr())

	if err := p.Run(ctx); err != nil {
		return nil, err
	}
	if err := s.AwaitIdle(ctx); err != nil {
		return nil, err
	}

	p.Path = filepath.Join(bin, "pgsync")
	if err := p.Start(ctx, "--daemon"); err != nil {
		return nil, err
	}
	s.Alive = p.Alive

	return &shop.Indexer{
		Began:     p.Began,
		End:       func() error { return errors.Join(p.Kill(), redis.Close()) },
		WriterPID: p.PID(),
		HelperPID: redis.PID(),
	}, nil
}

// pgsyncEnv inherits no variables, because they could point PGSync at another server.
func pgsyncEnv(s *shop.Shop, redis string) []string {
	// With the default timeout of 10 s, the initial load fails on a busy machine.
	env := []string{"PG_USER=postgres", "OPENSEARCH=true", "ELASTICSEARCH=false", "ELASTICSEARCH_TIMEOUT=180"}

	for name, addr := range map[string]string{"PG": s.Server.Addr(), "ELASTICSEARCH": strings.TrimPrefix(s.URL, "http://"), "REDIS": redis} {
		host, port, _ := net.SplitHostPort(addr)
		env = append(env, name+"_HOST="+host, name+"_PORT="+port)
	}
	return env
}
