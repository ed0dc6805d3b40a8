// Package shop gives a measurement of stores a new Postgres database, an index, and a kafkasync
// between the two.
package shop

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/search"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// tables creates %d products in 100 categories, with 2.5 variants each.
const tables = `
	CREATE TABLE categories (id bigint PRIMARY KEY, name text NOT NULL, visits bigint NOT NULL DEFAULT 0);
	CREATE TABLE products (id bigint PRIMARY KEY, name text NOT NULL, price numeric(10,2) NOT NULL, category_id bigint);
	CREATE TABLE variants (id bigint PRIMARY KEY, product_id bigint NOT NULL, sku text NOT NULL);
	INSERT INTO categories SELECT n, 'Category ' || n FROM generate_series(1, 100) n;
	INSERT INTO products SELECT n, 'Product number ' || n, n %% 900 + 0.99, n %% 100 + 1 FROM generate_series(1, %[1]d) n;
	INSERT INTO variants SELECT n, n %% %[1]d + 1, 'SKU-' || n FROM generate_series(1, %[1]d * 5 / 2) n;
	CREATE INDEX ON products (category_id);
	CREATE INDEX ON variants (product_id);
	ALTER TABLE products ADD FOREIGN KEY (category_id) REFERENCES categories;
	ALTER TABLE variants ADD FOREIGN KEY (product_id) REFERENCES products`

// Query makes the document of each product.
const Query = `SELECT p.id, p.name, p.price, c.name AS category, ` +
	`(SELECT json_agg(v.sku ORDER BY v.id) FROM variants v WHERE v.product_id = p.id) AS skus ` +
	`FROM products p LEFT JOIN categories c ON c.id = p.category_id`

// Shop is a database and an index of the same name.
type Shop struct {
	*rig.Rig
	database.PostgresSession // while the database exists
	search.Index

	Server   *devstack.Postgres
	Products int                // may differ from the flag
	Node     *program.Kafkasync // set by Configure
}

// New returns a shop on the rig's Postgres. It has no index while OpenSearch does not run.
func New(r *rig.Rig, name string) *Shop {
	return &Shop{
		Rig:      r,
		Index:    search.Index{URL: r.EngineURL, Name: name},
		Server:   r.DB.(*database.Postgres).Server,
		Products: r.Products,
	}
}

// DatabaseURL returns the URL of the shop's database.
func (s *Shop) DatabaseURL() string { return s.Server.URL(s.Name) }

// WithDatabase creates the database, runs statements in it and calls do. Then it removes the
// database and the indexes.
func (s *Shop) WithDatabase(ctx context.Context, statements []string, do func() error) (err error) {
	if err := s.Server.CreateDatabase(ctx, s.Name); err != nil {
		return err
	}
	if s.PostgresSession, err = database.ConnectPostgres(ctx, s.DatabaseURL()); err != nil {
		return err
	}

	defer func() {
		err = errors.Join(err, s.PostgresSession.Close(ctx), s.Server.DropDatabase(ctx, s.Name))
		if s.URL != "" {
			err = errors.Join(err, s.Remove(ctx))
		}
	}()

	if err := s.Exec(ctx, statements...); err != nil {
		return err
	}
	return do()
}

// WithProducts is like WithDatabase, with the tables of Query.
func (s *Shop) WithProducts(ctx context.Context, do func() error) error {
	return s.WithDatabase(ctx, []string{fmt.Sprintf(tables, s.Products), "VACUUM ANALYZE", "CHECKPOINT"}, do)
}

// Configure writes the config file of Node. Its name is the shop's, and its source defaults to the
// shop's database.
func (s *Shop) Configure(ctx context.Context, c program.Config) (err error) {
	c.Name = s.Name
	if c.Pipeline["source"] == nil {
		c.Pipeline["source"] = s.DB.Source(s.Name)
	}

	if s.Node, err = s.NewKafkasync(ctx, c); err != nil {
		return err
	}
	s.Alive = s.Node.Alive
	return nil
}

// TimeChange runs a statement, and returns the time from its commit until await has returned.
func (s *Shop) TimeChange(ctx context.Context, sql string, await func() error) (time.Duration, error) {
	if err := s.Exec(ctx, sql); err != nil {
		return 0, err
	}

	committed := time.Now()
	if err := await(); err != nil {
		return 0, fmt.Errorf("waiting for %.60q: %w", sql, err)
	}
	return time.Since(committed), nil
}
