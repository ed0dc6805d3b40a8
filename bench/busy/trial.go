package busy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/search"
	"github.com/kafkasync/kafkasync/bench/shop"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// trial is one run of an application, on a new shop.
type trial struct {
	*shop.Shop
	application

	options *Options
	binary  string
	soak    bool

	replica     *devstack.Postgres // set if loads read it
	replicaKey  string             // the key that makes them do so
	onlyQueries bool               // the database's CPU time leaves out the walsender

	receiver receiver
	proxies  []string // pairs of a server's address and its proxy's

	figures figures
}

// run starts the receiver and the proxies that the application needs, and returns its figures.
func (t *trial) run(ctx context.Context) (text string, err error) {
	if t.tables[0] == "notes" {
		server := httptest.NewServer(&t.receiver)
		defer server.Close()

		t.receiver.url = server.URL
		t.URL = "" // there is no index
	}

	if t.far {
		for _, address := range []string{t.Server.Addr(), strings.TrimPrefix(t.URL, "http://")} {
			proxy, startErr := devstack.StartProxy(ctx, address, farRoundTrip)
			if startErr != nil {
				return "", startErr
			}
			defer func() { err = errors.Join(err, proxy.Close()) }()

			t.proxies = append(t.proxies, address, proxy.Addr())
		}
	}

	measure := (*trial).measureRow
	if t.single != nil {
		measure = t.single
	}

	err = t.withStores(ctx, func() (err error) {
		text, err = measure(t, ctx)
		return err
	})
	return text, err
}

// withStores creates the database, starts a node, and calls do once the stores are loaded.
func (t *trial) withStores(ctx context.Context, do func() error) error {
	return t.WithProducts(ctx, func() (err error) {
		stores, migration := t.stores()
		if err := t.Configure(ctx, t.config(stores)); err != nil {
			return err
		}
		t.Node.Path = t.binary

		if err := t.Exec(ctx, fmt.Sprintf(shopTables, t.Products, sellerCount(t.Products))+t.setup+migration, "VACUUM ANALYZE"); err != nil {
			return err
		}
		if err := t.AwaitIdle(ctx); err != nil {
			return err
		}

		if err := t.Node.Start(ctx, "run"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, t.Node.Stop()) }()

		for _, store := range stores {
			if err := t.awaitStore(ctx, store["name"].(string)); err != nil {
				return err
			}
		}
		return do()
	})
}

func (t *trial) config(stores []program.Keys) program.Config {
	source := program.Keys{"url": t.throughProxy(t.DatabaseURL())}
	c := program.Config{
		Pipeline: program.Keys{"backfill_rate": "max", "source": program.Keys{"postgres": source}},
		Stores:   stores,
	}

	if t.replica != nil {
		source["read_url"] = t.replica.URL(t.Name)
		c.Pipeline[t.replicaKey] = "replica"
	}
	if t.delay > 0 {
		c.Pipeline["tables"] = []program.Keys{{"match": "public." + t.tables[0], "topic": t.Name, "delay": t.delay.String()}}
	}
	if !t.options.kafka && !t.kafka {
		c.Kafka = program.Embedded
	}
	return c
}

// stores returns the stores of the config file, and the SQL that creates their tables. The first
// store is called search, and its index or table has the shop's name.
func (t *trial) stores() (stores []program.Keys, migration string) {
	const createTable = "CREATE TABLE search.%[1]s AS %[2]s WITH NO DATA; ALTER TABLE search.%[1]s ADD PRIMARY KEY (id);"
	databaseURL := t.throughProxy(t.DatabaseURL())

	for i := range t.options.stores * len(t.tables) {
		table := t.tables[i%len(t.tables)]
		query := cmp.Or(t.query, queries()[table])
		suffix := strings.TrimSuffix(fmt.Sprint("_", i), "_0")
		store := program.Keys{"name": "search" + suffix, "table": "public." + table, "query": query}

		switch target := t.Name + suffix; {
		case t.receiver.url != "":
			store["http"] = program.Keys{"url": fmt.Sprint(t.receiver.url, "/", i), "token": program.Token}
		case t.options.table:
			store["postgres"] = program.Keys{"url": databaseURL, "table": "search." + target}
			migration += fmt.Sprintf(createTable, target, query)
		default:
			store["opensearch"] = program.Keys{"url": t.throughProxy(t.URL), "index": target}
		}
		stores = append(stores, store)
	}

	if t.neighbour {
		stores = append(stores, program.Keys{
			"name":     "slow",
			"table":    "public.reports",
			"query":    "SELECT id, slowly(id) AS n FROM reports",
			"postgres": program.Keys{"url": databaseURL, "table": "search.reports"},
		})
	}
	return stores, migration
}

// throughProxy returns the URL by which kafkasync reaches a server.
func (t *trial) throughProxy(url string) string {
	return strings.NewReplacer(t.proxies...).Replace(url)
}

func (t *trial) awaitStore(ctx context.Context, name string) error {
	return t.Node.Run(ctx, "store", "wait", name, "--timeout", search.Timeout.String())
}

// commandAndAwait runs a command such as "rebuild" on a store, and waits until the store is
// current.
func (t *trial) commandAndAwait(ctx context.Context, command, name string) error {
	if err := t.Node.Run(ctx, "store", command, name); err != nil {
		return err
	}
	return t.awaitStore(ctx, name)
}

// written returns how many documents the first store has written.
func (t *trial) written(ctx context.Context) (n int, err error) {
	if !t.options.table {
		return t.Writes(ctx)
	}

	err = t.Scan(ctx, &n, "SELECT n_tup_upd FROM pg_stat_user_tables WHERE relname = $1", t.Name)
	return n, err
}

type document struct {
	ID           int
	Name, Seller string
	Sales        int64
}

// documents reads documents of the first store. conn is used if its target is a table.
func (t *trial) documents(ctx context.Context, conn *pgx.Conn, ids ...int) (docs []document, err error) {
	if t.options.table {
		err = conn.QueryRow(ctx, "SELECT jsonb_agg(t) FROM search."+t.Name+" t WHERE id = ANY($1)", ids).Scan(&docs)
		return docs, err
	}

	body, _ := json.Marshal(map[string][]int{"ids": ids}) // integers always encode
	if body, err = t.Post(ctx, "/_mget?_source_excludes=skus", body); err != nil {
		return nil, err
	}

	var found struct {
		Docs []struct {
			Source document `json:"_source"`
		}
	}
	err = json.Unmarshal(body, &found)
	for _, d := range found.Docs {
		docs = append(docs, d.Source)
	}
	return docs, err
}
