package examples_test

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/webhook"
)

// railsReader is a target.Reader for the table in which the Rails application keeps its documents.
type railsReader struct{ db *pgxpool.Pool }

func (r railsReader) DocumentHashes(ctx context.Context, _ string, ids []string) (map[string]uint64, error) {
	rows, _ := r.db.Query(ctx,
		"SELECT id, document::text FROM product_documents WHERE document IS NOT NULL AND id = ANY($1)", ids)
	hashes := map[string]uint64{}
	var id, body string
	_, err := pgx.ForEachRow(rows, []any{&id, &body}, func() error {
		hashes[id] = target.Hash([]byte(body))
		return nil
	})
	return hashes, err
}

func (r railsReader) List(ctx context.Context, _ string, below int64, _ string) ([]string, string, error) {
	rows, _ := r.db.Query(ctx, "SELECT id FROM product_documents WHERE document IS NOT NULL AND version < $1", below)
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	return ids, "", err
}

func (r railsReader) Get(ctx context.Context, _ string, ids []string) ([]target.Document, error) {
	rows, _ := r.db.Query(ctx,
		"SELECT id, version, document::text FROM product_documents WHERE document IS NOT NULL AND id = ANY($1)", ids)
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (doc target.Document, err error) {
		err = row.Scan(&doc.ID, &doc.Version, &doc.Body)
		return doc, err
	})
}

func (r railsReader) CountOf(ctx context.Context, fill string, ids []string) (int, error) {
	hashes, err := r.DocumentHashes(ctx, fill, ids)
	return len(hashes), err
}

func (r railsReader) Count(ctx context.Context, fill string) (int64, error) {
	ids, _, err := r.List(ctx, fill, math.MaxInt64, "")
	return int64(len(ids)), err
}

func TestRails_PassesWebhookConformanceSuite(t *testing.T) {
	tier.Set(t, tier.Examples)
	w := &fixture{url: devtest.Database(t)}
	if err := devstack.Install(t.Context(), t.Output(), devstack.ComponentRuby); err != nil {
		t.Fatal(err)
	}

	var err error
	if w.primary, err = pgxpool.New(t.Context(), w.url); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.primary.Close)

	rails := w.run(t, "rails", 1, func(_ string, ports []int) []string {
		return []string{
			"env", "RAILS_ENV=production", "RUBYOPT=-W0", "STORE_TOKEN=secret", "DATABASE_URL=" + w.url,
			"puma", "-b", fmt.Sprintf("tcp://127.0.0.1:%d", ports[0]), absPath(t, "testdata/rails/config.ru"),
		}
	}, respondsAt("/"))

	open := func(t *testing.T, token string) target.Target {
		w.exec(t, "TRUNCATE product_documents, store_owners")
		url := "http://" + rails.Addr() + "/kafkasync/products"
		dest, err := webhook.New(webhook.Config{URL: url, Token: token}, "rails")
		if err != nil {
			t.Fatal(err)
		}
		dest.Reader = railsReader{w.primary}
		return dest
	}

	storetest.Run(t, func(t *testing.T) target.Target { return open(t, "secret") })

	t.Run("it refuses a wrong token, and a document that is not valid", func(t *testing.T) {
		docs := []target.Document{
			{ID: "1", Version: 2, Body: []byte(`{"price":-1}`)},
			{ID: "it's ?", Version: 2, Body: []byte(`{"price":1}`)},
		}
		_, err := open(t, "wrong").Writer.Write(t.Context(), "fill", docs)
		if err == nil || !strings.Contains(err.Error(), "correct the store's token") {
			t.Errorf("got %v, want advice to correct the token", err)
		}

		dest := open(t, "secret")
		refused, err := dest.Writer.Write(t.Context(), "fill", docs)
		if err != nil || len(refused) != 1 || !strings.Contains(fmt.Sprint(refused["1"]), "The price is negative") {
			t.Errorf("got %v and %v, want the first document refused with its reason", refused, err)
		}
		if n, err := dest.Reader.Count(t.Context(), "fill"); n != 1 {
			t.Errorf("got %d documents (%v), want the other one", n, err)
		}
	})

	t.Run("it forgets old deletes", func(t *testing.T) {
		dest := open(t, "secret")
		w.exec(t, "INSERT INTO product_documents VALUES "+
			"('old', NULL, 2, now() - interval '1 day'), ('recent', NULL, 2, now())")
		err := dest.Writer.DeleteBelowVersion(t.Context(), "fill", 4)
		var left string
		if err == nil {
			err = w.primary.QueryRow(t.Context(), "SELECT string_agg(id, ' ') FROM product_documents").Scan(&left)
		}
		if left != "recent" {
			t.Errorf("got %q and %v, want only the recent delete", left, err)
		}
	})

	t.Run("it follows the table", func(t *testing.T) {
		w.exec(t, "TRUNCATE product_documents, store_owners")
		w.checkStoreSync(t, rails)
	})
}

// checkStoreSync runs kafkasync with the README's store, and compares the documents with the table
// after each kind of change.
func (f *fixture) checkStoreSync(t *testing.T, rails *devstack.Program) {
	f.bin = t.TempDir()
	f.brokers = devtest.Kafka(t).Brokers()
	f.topic = devtest.Topic(t)
	f.bigint = "number"
	build(t, "..", f.bin, "./cmd/kafkasync")
	f.createTables(t)
	f.exec(t, insertSome, 2000)
	f.exec(t, `INSERT INTO product_documents VALUES ('77000000', '{"name": "deleted unseen"}', 2, now())`)

	_, stores, _ := strings.Cut(string(readFile(t, "README.md")), "```yaml\nstores:")
	stores, _, _ = strings.Cut(stores, "```")
	stores = "stores:" + strings.Replace(stores, "127.0.0.1:3000", rails.Addr(), 1)

	f.run(t, "kafkasync", 1, func(dir string, ports []int) []string {
		file := f.writeConfig(t, dir, ports[0])
		if err := os.WriteFile(file, append(readFile(t, file), stores...), 0o600); err != nil {
			t.Fatal(err)
		}
		return []string{"env", "STORE_TOKEN=secret", filepath.Join(f.bin, "kafkasync"), "run", "-c", file}
	}, respondsAt("/healthz"))

	equal := func() string {
		var wrong int
		err := f.primary.QueryRow(t.Context(), `SELECT count(*) FROM products p
			FULL JOIN (SELECT * FROM product_documents WHERE document IS NOT NULL) d ON d.id = p.id::text
			WHERE d.document::jsonb IS DISTINCT FROM
				jsonb_build_object('id', p.id, 'name', p.name, 'price', p.price)`).Scan(&wrong)
		return problem(err, wrong == 0, "got %d documents that differ from the table, want none", wrong)
	}
	f.eventually(t, equal)

	f.runLoad(t, 1, "UPDATE products SET price = price * 0.9", "DELETE FROM products WHERE id % 10 = 0")
	f.eventually(t, equal)

	f.exec(t, "TRUNCATE products")
	f.exec(t, insertSome, 100)
	f.eventually(t, equal)
}
